"""Every bound of the library, with its name, its value and its reason.

Every queue, loop and buffer has a bound, here or in the one module that uses it. Bounds that an
operator may want to change are fields of ``config.NodeConfig``, with their defaults from here.

``docs/reference/glossary.md`` explains the terms that the comments use.
"""

from __future__ import annotations

from typing import Final

KiB: Final = 1024
MiB: Final = 1024 * KiB

# --- arguments of calls ---------------------------------------------------------------------------

KEY_BYTES_MAX: Final = 1024
"""A key, encoded. Keys live in every index and in every message, so they must stay small."""

VALUE_BYTES_MAX: Final = 1 * MiB
"""A value, encoded. A larger value would delay the other messages on its connection."""

INTENT_BYTES_MAX: Final = 3 * MiB
"""What is stored under a key while a transaction holds it: the old value, the new value, and the
names of the transaction's other keys."""

VALUE_DEPTH_MAX: Final = 100
"""Nesting of lists and dicts in a value: far above real data, below Python's recursion limit."""

BUCKET_NAME_BYTES_MAX: Final = 64
"""A bucket's name, encoded. It is the prefix of each of its keys, and its length takes one byte."""

BATCH_ITEMS_MAX: Final = 4096
BATCH_BYTES_MAX: Final = 16 * MiB
"""The part of a batch that is sent at a time. A part blocks an event loop for some 20 ms, and a
ring at a tenth of its usual speed still finishes it within the default timeout."""

BATCH_GROUP_ITEMS: Final = 512
BATCH_GROUP_BYTES: Final = 256 * KiB
"""The part of a batch that goes into one message. A replica answers that much in a millisecond, so
a batch does not delay heartbeats."""

# --- versions -------------------------------------------------------------------------------------

SIBLINGS_MAX: Final = 64
"""Default of ``sibling_cap``: a put with an old context that would exceed it is refused. Repair is
never refused."""

RECORD_BYTES_MAX: Final = 8 * MiB
"""The size of all siblings of a key together. A put is checked against it as against
``SIBLINGS_MAX``. Three owners that are cut off from each other may each reach this size, and their
merged record still fits into ``FRAME_BYTES_MAX``."""

MERGED_SIBLINGS_MAX: Final = 30_000
MERGED_RECORD_BYTES_MAX: Final = 3 * RECORD_BYTES_MAX
"""What three owners may have written together while they were cut off from each other, with the
highest ``sibling_cap``. A restore or an import may write as much, so that every saved key comes
back whole."""

CLOCK_DRIFT_MAX_MS: Final = 10_000
"""A timestamp further ahead than this is refused. Otherwise one wrong clock would drag all other
hybrid clocks into the future."""

CLOCK_CEILING_STEP_MS: Final = 250
"""A node stores an upper bound of its hybrid clock, the *ceiling*. After a crash, the clock resumes
at the ceiling. A write that passes the ceiling raises it to this many milliseconds ahead of the
present time. So after a crash, a write of this node may seem newer, by this much, than a later
write of another node."""

CLOCK_CEILING_SYNC_MS: Final = 8_000
"""A raised ceiling is stored with a write, and so is normally only as durable as that write. But
once in each period of this length in which the clock is used, the raised ceiling is synced to the
disk, whatever the setting ``durability`` says."""

BALLOT_LEAD_MS: Final = 8_000
"""A node that may have lost its Paxos promises refuses all ballots up to a bound, which lies this
far ahead of its clock. All releases must use the same lead, so that a new bound is higher than
every bound that any node has set earlier."""

# --- ring -----------------------------------------------------------------------------------------

PARTITIONS_DEFAULT: Final = 512
"""With this many partitions, no member of a ring of up to 100 equal members owns more than 1.10
times the mean. (256 partitions would narrowly miss that goal with 85, 94 and 95 members.) The
number is still small enough to keep a Merkle tree for each partition in memory."""

PARTITIONS_MAX: Final = 32_768
"""Partition numbers take two bytes on disk. The upper half of these numbers is reserved for the
rows of the member's own metadata."""

MEMBERS_MAX: Final = 1024
"""Members of a ring. Each has a link to every other."""

CLEAR_MARKS_MAX: Final = 64
"""Caches that are cleared, but whose old values are not yet deleted. For each such cache, a *clear
mark* hides the old values. The marks are in the ring record, which describes the ring and is sent
to all members."""

INDEXED_BUCKETS_MAX: Final = 256
"""Buckets with indexes or feeds. Each has a *fence* in the ring record, which all members get. The
fence shuts out writers that do not know the bucket's indexes and feeds."""

CLEAR_LENGTHS_MAX: Final = 4
"""A clear mark may be restricted to keys of certain lengths, and names at most this many lengths.
The keys of a cached function come in two lengths."""

REPLICAS_MAX: Final = 9
"""Copies of a key. More copies cost more writes than any real failure rate justifies."""

SAFE_COPIES: Final = 3
"""With fewer copies of a key than this, one failed member would leave no majority. So the ring
hurries to restore this many copies, and never goes below that number by itself. Further copies
mainly serve reads."""

LOAD_FACTOR: Final = 1.10
"""No member owns more than this times its fair share of partition replicas: consistent hashing with
bounded loads (Mirrokni, Thorup, Zadimoghaddam 2016)."""

VNODES_PER_WEIGHT: Final = 64
"""Virtual nodes for each unit of weight. They spread the load of a lost member over many others."""

# --- wire -----------------------------------------------------------------------------------------

FRAME_BYTES_MAX: Final = 64 * MiB
"""The largest frame that a socket accepts: the merged record of three diverged owners (24 MiB),
with room to spare."""

FRAME_BYTES_TARGET: Final = 256 * KiB
"""Outgoing messages to a peer are split into frames of about this size, so that a heartbeat waits
for one frame only."""

ANSWER_BYTES_MAX: Final = 4 * MiB
"""Bytes of records in one answer to a read. An answer always has at least one record, and the
requester asks again for the rest. Without this limit, a frame above ``FRAME_BYTES_MAX`` would break
the connection, and a frame that takes seconds would make its sender look frozen."""

MESSAGES_PER_FRAME_MAX: Final = 4096
"""Messages in one frame, so that decoding blocks the event loop for some milliseconds at most."""

CBOR_DEPTH_MAX: Final = 16
"""Nesting of a message on the wire. Messages need 4."""

TEXT_BYTES_MAX: Final = 1024
"""A text field of a message."""

DURATION_MS_MAX: Final = (1 << 44) - 1
"""A time to live, or the time left for a request: 557 years. It has as many bits as the
milliseconds of a hybrid timestamp, so that their sum, an expiry time, fits into 64 bits."""

# --- requests -------------------------------------------------------------------------------------

REQUESTS_KEPT: Final = 64
"""The latest requests that an atomic key remembers, so that a retry is not applied twice."""

IN_FLIGHT_MAX: Final = 16_384
"""Requests that a node or client coordinates at once. A further request fails with ``Overloaded``
before any work is done for it."""

IN_FLIGHT_BYTES_MAX: Final = 64 * MiB
"""Names, values and answers of the requests in flight, together. A put holds its values twice, as
received and as records, so a fully loaded node needs up to twice this memory."""

LOCAL_COPIES_MAX: Final = 10_000
"""Keys that one handle (the object that ``join`` or ``connect`` returns) caches for buckets with
``max_stale``. A watch keeps each copy current. After a failure all these watches must begin again,
which takes a second or two for this many keys."""

LOCAL_COPIES_BYTES_MAX: Final = 32 * MiB
"""The total size of the records that one handle caches in this way. A member has room for the
watched records of eight such handles."""

READ_LEASE_SECONDS: Final = 0.5
"""The default term of a read lease, which lets a member answer reads from its own copy. If that
member dies, writes wait a little longer than this term."""

READ_LEASE_STRETCH_MAX: Final = 3
"""If the owners are far apart or numerous, a lease lasts up to this many times ``read_lease``."""

READ_LEASE_IDLE_SECONDS: Final = 60
"""A member keeps its read leases for this long after its last read."""

LOAN_KEYS_MAX: Final = 16_384
"""Keys of which one process borrows copies from one member, to read them locally."""

CLIENT_TABLE_BYTES: Final = 16 * MiB
"""Memory for the copies that a client has borrowed."""

READ_TABLE_BYTES: Final = 64 * MiB
"""The default size of the table that holds a member's copies under read leases."""

CALLS_AT_ONCE: Final = 128
CALLS_AT_ONCE_BYTES: Final = 4 * MiB
"""Calls of one process that may be in flight, and their total size. Further calls wait."""

CALLS_WAITING_MAX: Final = 65_536
CALLS_WAITING_BYTES: Final = 256 * MiB
"""Calls that wait: as many as a ring serves within the default timeout. More would time out. The
number also limits the tasks of an event loop that are within a call (``waiting_tasks.py``)."""

ANSWER_SMOOTHING: Final = 16
"""A read reserves the average size of about this many earlier answers."""

TRAILING_MAX: Final = 1024
"""Reads that are answered, but still wait for a late owner in order to repair its copy. Beyond this
number the oldest such read is dropped, and the repair is left to the next read of its key."""

CREDIT_MESSAGES: Final = IN_FLIGHT_MAX
"""Flow control: the *credit* that a node has at one peer, which is the number of requests that the
node may leave unanswered there. It equals the number that the node may have in flight in all. So
the credit runs out only at a peer that stays silent while the other peers answer."""

CREDIT_BYTES: Final = 32 * MiB
"""The bytes of requests that one node may leave unanswered at one peer. This bounds the memory that
they take, in libzmq's send queue or at the peer, if the peer is connected but silent. Receive
queues have no limit of their own (``transport.zeromq`` explains why). So for each other member and
each client, a member holds at most this many bytes, plus one message."""

CREDIT_PROBE_SECONDS: Final = 0.5
CREDIT_PROBE_SECONDS_MAX: Final = 30.0
"""When the credit at a peer has run out, that peer gets one more request after this time, in case
its answers were lost rather than late. The backoff then doubles each time, up to the maximum."""

HEDGE_FLOOR_SECONDS: Final = 0.001
"""A read is *hedged* by also asking another owner when an answer is late. That never happens
earlier than this: a shorter delay is caused by this process itself."""

HEDGE_SHARE: Final = 0.1
HEDGE_BURST: Final = 20
"""The hedged requests that are allowed per read. This bounds the extra work that a slow peer can
cause. The burst is the capacity of the token bucket: when a peer freezes, all the reads in flight
to it need a hedge at once."""

RETRY_SHARE: Final = 0.1
RETRY_BURST: Final = 20
"""Retries at another owner after ``Overloaded``, per request, and the burst allowed after a quiet
period. Retries that grow with the load keep a ring down (Bronson and others, HotOS 2021)."""

BACKGROUND_BYTES_PER_SECOND: Final = 16 * MiB
"""The *base rate* of repair, hints and transfers, unless a limit is set. It amounts to 5,000 rows
of a KiB each second. The actual rate starts here and adapts to the load. Its lower bounds are
fractions of the base rate."""

RESTORING_BYTES_PER_SECOND: Final = 16 * MiB
"""The lowest background rate of a member that restores lost copies: 56 GiB an hour. The work is
urgent, because until it is done, one more lost copy leaves a key without a quorum."""

BACKGROUND_ROW_BYTES: Final = 2 * KiB
"""What a row counts against the background rate, in addition to its bytes: sender and receiver
process each row for some 30 us."""

BACKGROUND_BURST_SECONDS: Final = 0.125
"""Token bucket capacity, in seconds of the rate: the longest that a burst delays requests."""

COLD_PAUSE_SECONDS: Final = 0.002
"""How soon a listing, whose caller waits, tries again after it has met a *cold* row: one that first
has to be fetched from the disk."""

BACKGROUND_PAUSE_SECONDS: Final = 0.01
"""Minimum time between two checks whether background work may continue."""

BACKGROUND_FLOOR: Final = 1 / 8
"""Share of the base rate that is left under the worst load, so that a ring that is never idle
heals too."""

ROW_SLACK_BYTES: Final = 128
"""A member whose memory is full still lets a row grow by this much: a tombstone may be longer than
the value that it replaces."""

TRANSIT_PEERS_MAX: Final = 4096
"""Peers and clients whose clocks are compared with this node's. Beyond this number, the oldest
entry is dropped."""

SILENT_PEER_SECONDS: Final = 120.0
"""A member forgets what it has noted about a process that has been silent for this long. Clients
end without notice, so the member's tables would otherwise fill with all the clients that it has
ever served."""

QUEUE_SECONDS: Final = 0.1
"""If every received frame has waited this long to be handled, this node is overloaded. It then
refuses to coordinate new requests, so that it answers the accepted ones in time (CoDel: Nichols and
Jacobson 2012)."""

QUEUE_INTERVAL_SECONDS: Final = 0.1
"""The node counts as overloaded only if all frames have waited too long throughout an interval of
this length. A mere burst is over sooner."""

PARKED_MAX: Final = 1024
"""Requests that wait because their sender has a newer topology (the record of members and owners)
than this member. Further such requests are dropped and counted, and the sender retries."""

RESTARTS_MAX: Final = 8
"""How often one request may restart after a ``Refresh`` (a refusal for an outdated topology), so
that two members with different topologies cannot send it back and forth for ever."""

RETURNED_PEER_SECONDS: Final = 600.0
"""For this long after a peer's return, reads also ask it, beyond their quorum, so that read repair
reaches it."""

FORWARD_LATE_SECONDS: Final = 0.25
"""If an owner has not answered a forwarded request after this long, other requests avoid it, and a
read is also sent to the next owner. This is far longer than an owner needs to coordinate a read,
because it hedges after 30 ms."""

SLOW_MISSES_SECONDS: Final = 1.0
"""A peer that was slow for longer than this may have missed messages, because their senders may
have run out of credit."""

ANSWER_LOST_SECONDS: Final = 10.0
"""An answer counts as lost this long after its deadline, and the owner that owed it gets requests
again. No application is expected to hold its GIL for longer."""

# --- transport ------------------------------------------------------------------------------------

LINK_BYTES_PER_SECOND: Final = 250_000
"""The bandwidth that one peer is assumed to get on the slowest supported link, which has 6 Mbit/s
and also carries other traffic. Timeouts grow with the time that the records take at this rate,
because a record that is requested again too early crosses the link twice."""

DRAIN_FRAMES_MAX: Final = 256
"""Frames received from a socket before other callbacks of the loop run."""

SEND_QUEUE_FRAMES: Final = 1000
"""libzmq's high-water mark for each peer, in frames. A peer with a full queue is unreachable."""

LOOKUPS_MAX: Final = 16
"""Host names that are looked up at once, each in a thread that a silent name server blocks."""

HOST_NAMES_MAX: Final = 2 * MEMBERS_MAX
"""Host names whose last known addresses are kept: those of all members, before and after a move."""

CLOSE_SECONDS_MAX: Final = 2.0
"""Closing ends within this time, whatever the peers do. The time that a member may first spend on
handing over its data is not included."""

# --- storage --------------------------------------------------------------------------------------

ROW_HEAD_BYTES: Final = 192
"""The first bytes of a large row, which an engine may keep apart so that they can be read without
the rest. They hold the vector clock and the versions of nearly any record."""

RANGE_ROWS_MAX: Final = 1024
"""Rows of an ordered bucket that an owner examines for one answer, deleted ones included."""

SCAN_PAGE_ITEMS: Final = 128
"""For a listing of keys, an owner reads twice this many rows at a time: one or two milliseconds of
work."""

SCAN_PAGE_BYTES: Final = 256 * KiB
"""Bytes in one page of a transfer, at least one row."""

STREAM_BLOCK_BYTES: Final = 1 * MiB
"""A partition is streamed to a new owner in blocks, which have this size at the full background
rate. A nearby source sends one block at a time, so the rate is at most one block per round trip."""

SOURCE_SILENT_SECONDS: Final = 10.0
"""After this long without an answer, a transfer skips a peer whose copy it does not need."""

# --- trees ----------------------------------------------------------------------------------------

TREE_STEP_ROWS: Final = 256
"""Rows that each step of building a Merkle tree reads: one or two milliseconds of work."""

TREE_STEP_SECONDS: Final = 0.01
"""Time between two of these steps. The trees of a store with 10^6 rows are rebuilt within a minute,
at the cost of a sixth of a core."""

TREE_BEGIN_ROWS: Final = 16
"""To begin the scan of a partition costs as much as this many rows of a step."""

TREE_RETRY_SECONDS: Final = 1.0
"""Initial backoff after a partition could not be read. The backoff doubles each time."""

TREE_RETRY_SECONDS_MAX: Final = 8.0
"""Maximum backoff. The attempts go on, so the tree is built once other owners have restored the
unreadable rows."""

EXCHANGE_RETRY_SECONDS: Final = 2.0
"""After this long without an answer, an anti-entropy exchange repeats its request."""

EXCHANGE_TRIES: Final = 3
"""Unanswered attempts after which an exchange is aborted."""

EXCHANGE_SETTLE_SECONDS: Final = 0.5
"""Time between two comparisons of leaves that differ. Writes in flight have arrived by then."""

EXCHANGE_AGAIN_SECONDS: Final = 2.0
"""Pause between two exchanges of a partition, if the first repaired something or was cancelled."""

EXCHANGE_ROUND_SECONDS: Final = 60.0
"""In this time, each partition is compared once with each of its other owners."""

EXCHANGES_PER_PEER: Final = 8
"""Concurrent exchanges with one peer. Most exchanges end with their first answer, so about this
many partitions are compared per round trip."""

EXCHANGES_MAX: Final = 32
"""Concurrent exchanges of one node. Each holds a page of 4,096 keys, which is 4.5 MB at most."""

EXCHANGE_LISTINGS_MAX: Final = 32
"""Key listings that a node makes for its peers at once. Further requests are dropped, and repeated
by the peer."""

EXCHANGE_KEYS: Final = 64
"""The most records that an exchange transfers at a time, before it waits for them to be durable."""

# --- tombstones -----------------------------------------------------------------------------------

TOMBSTONE_GRACE_SECONDS: Final = 60.0
"""Minimum age at which a tombstone is collected. No request is in flight for this long."""

COLLECT_SECONDS: Final = 10.0
"""Time between two rounds of tombstone collection, and between two reports of a member's horizons.
In a *round*, the owners of a partition agree on a later *horizon*: the time below which they have
all writes, and may drop tombstones."""

ROUND_STEP_SECONDS: Final = 5.0
"""After this long without an answer a round is cancelled. The next one follows soon."""

ROUND_PARTITIONS_MAX: Final = 512
"""Partitions of one round, so that its messages stay below 16 KB."""

READ_BARRIER_SECONDS: Final = ROUND_STEP_SECONDS / 2
"""Before an owner answers in a round, it waits at most this long for earlier reads to end. It then
leaves the partitions of the unfinished reads out of its answer, so that the answer still reaches
the leader of the round in time."""

FENCE_SECONDS: Final = 12.0
"""During a round, an owner refuses old writes that it does not know. This is how long that *fence*
lasts. The round cannot finish after this time, which exceeds the timeouts of two steps."""

CATCH_UP_ROWS: Final = 128
CATCH_UP_SECONDS: Final = 2.0
"""A member that has missed a tombstone collection checks its rows against a peer (a *resync*).
These are the rows in one page of that check, and the pause after the page."""

COLLECT_STEP_ROWS: Final = 256
COLLECT_STEP_SECONDS: Final = 0.01
"""Rows that each step of the collection checks, in a millisecond; and the time between two
steps."""

# --- hints ----------------------------------------------------------------------------------------

HINT_BYTES_PER_TARGET: Final = 64 * MiB
"""Default of ``hint_bytes_per_target``. If this member also owns the keys that the target has
missed, its hints only refer to its own rows, and this size is enough for some 400,000 keys.
Otherwise the hints hold the data itself. Writes for which no hint fits are found by
anti-entropy."""

HINT_BYTES: Final = 256 * MiB
"""Default of ``hint_bytes``: the hints that a member keeps for all other members together. Their
outages therefore never fill its disk."""

HINT_PAGE_ITEMS: Final = 128
"""Records in one message of hinted handoff. A target gets one such message at a time."""

HINT_PAGE_BYTES: Final = 256 * KiB
"""Bytes of records in one such message, at least one record. A returning member gets one page from
each other member at a time, beside its other work."""

HINT_COUNT_ITEMS: Final = 256
"""Hints that are counted in one step after a start or a change, in two milliseconds."""

HINT_ANSWER_SECONDS: Final = 5.0
"""After this long without an answer, a page of hints is sent again."""

HINT_RETRY_SECONDS_MAX: Final = 8.0
"""Maximum backoff for a refused page. The backoff starts at a second and doubles, because a full
disk stays full for a while."""

# --- forming a ring -------------------------------------------------------------------------------

SEEK_SECONDS: Final = 0.1
"""Interval at which a joining process polls its seeds."""

UPKEEP_SECONDS: Final = 1.0
"""Time between two runs of a member's routine jobs, such as the checks for hints to deliver, for
trees to compare and for changes of the ring."""

GOSSIP_SECONDS: Final = 5.0
"""Time between two gossip messages, which name the sender's topology to a random member. A member
that had no link when a new topology was announced learns of it in this way."""

REMOVE_SECONDS: Final = 10.0
"""A member without a data directory is declared lost after it has been silent for this long. No
application is expected to hold its GIL for longer."""

REPLACE_SECONDS: Final = 10.0
"""How long a member with a data directory has to be silent before another process at its address
replaces it. The member may have moved, and still be starting."""

JOINT_SECONDS: Final = 1.0
"""How long the requests of a moving partition wait for an unreachable new owner."""

VOTER_SECONDS: Final = 60.0
"""The *voters* are the members that agree on changes of the topology. A voter that is down for this
long is replaced by another member."""

FOUND_GRACE_SECONDS: Final = 1.0
"""How long a process waits for silent seeds before it founds a ring, because one of them may know
an existing ring."""

OLD_PLACE_SECONDS: Final = 2.0
"""A process that claims to be a known member, but at another address, may have been started from a
copy of that member's data directory. It is refused as a copy if the link to the old address stays
up for this long. A dead link takes nearly as long to fail."""

HEARSAY_SECONDS: Final = 10.0
"""How long a process refrains from founding a ring after another process has reported that a ring
exists. The reporter repeats its report ten times a second, but may be frozen for this long while
its application holds the GIL. The wait is finite, because the ring may no longer exist."""

TRANSACTION_KEYS_MAX: Final = 100
TRANSACTION_BYTES_MAX: Final = 4 * MiB
"""The most keys that a transaction's function names, and the most bytes that it writes to them."""

TRANSACTIONS_AT_ONCE: Final = 64
"""Concurrent transactions of a batch or an index check. More would hold their keys for too long."""
