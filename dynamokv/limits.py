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
"""A value, encoded. A larger value would delay the other frames of its link."""

INTENT_BYTES_MAX: Final = 3 * MiB
"""A key that a transaction holds: its old value, its new value, and the names of the other keys."""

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
"""The part of a batch in one message. A replica answers it in a millisecond: no heartbeat waits."""

# --- versions -------------------------------------------------------------------------------------

SIBLINGS_MAX: Final = 64
"""Default of ``sibling_cap``: a put with an old context that would exceed it is refused. Repair is
never refused."""

RECORD_BYTES_MAX: Final = 8 * MiB
"""All siblings of a key together, at a put: the rule of ``SIBLINGS_MAX``, in bytes. Three owners
that are cut off from each other may each reach it, and their merged record still fits into
``FRAME_BYTES_MAX``."""

MERGED_SIBLINGS_MAX: Final = 30_000
MERGED_RECORD_BYTES_MAX: Final = 3 * RECORD_BYTES_MAX
"""What three owners may have written together while they were cut off from each other, with the
highest ``sibling_cap``. A restore or an import may write as much, so that every saved key comes
back whole."""

CLOCK_DRIFT_MAX_MS: Final = 10_000
"""A timestamp further ahead than this is refused. Otherwise one wrong clock would drag all other
hybrid clocks into the future."""

CLOCK_CEILING_STEP_MS: Final = 250
"""A node stores an upper bound of its hybrid clock, the *ceiling*, and its clock resumes there
after a crash. The first write past the ceiling raises it to this far ahead of the present time. So
after a crash, a write of this node may seem newer, by this much, than a later write of another
node."""

CLOCK_CEILING_SYNC_MS: Final = 8_000
"""A raised ceiling is as durable as the write that it is stored with. Whatever the setting
``durability`` says, a raised ceiling is synced once in each period of this length in which the
clock is used."""

BALLOT_LEAD_MS: Final = 8_000
"""A node that may have lost Paxos promises refuses ballots up to this far ahead of its clock. All
releases must use the same lead, so that each such bound exceeds the earlier ones of all nodes."""

# --- ring -----------------------------------------------------------------------------------------

PARTITIONS_DEFAULT: Final = 512
"""Enough that no member of a ring of up to 100 equal ones owns more than 1.10 times the mean: 256
would miss that at 85, 94 and 95 members by a fraction of a partition. Few enough to keep a Merkle
tree for each in memory."""

PARTITIONS_MAX: Final = 32_768
"""Partition numbers take two bytes on disk. The top half is reserved for the store's own rows."""

MEMBERS_MAX: Final = 1024
"""Members of a ring. Each has a link to every other."""

CLEAR_MARKS_MAX: Final = 64
"""Caches that are cleared, but whose old values are not yet deleted. Each has a *clear mark*, which
hides those values, in the ring record that all members get."""

INDEXED_BUCKETS_MAX: Final = 256
"""Buckets with indexes or feeds. Each has a *fence* in the ring record, which all members get. The
fence shuts out writers that do not know the bucket's indexes and feeds."""

CLEAR_LENGTHS_MAX: Final = 4
"""A clear mark may cover only the keys of certain lengths, and names at most this many lengths. The
keys of a cached function have two."""

REPLICAS_MAX: Final = 9
"""Copies of a key. More copies cost more writes than any real failure rate justifies."""

SAFE_COPIES: Final = 3
"""The fewest copies of which a majority outlives a failed member. The ring restores these in a
hurry, and does not give them up by itself. Copies beyond them mainly serve reads."""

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
"""Records in one answer to a read, at least one. The requester asks again for the rest. A frame
above ``FRAME_BYTES_MAX`` would break the connection, and one that takes seconds looks like a frozen
peer."""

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
"""Requests that a node or client coordinates at once. Beyond it: ``Overloaded`` before any work."""

IN_FLIGHT_BYTES_MAX: Final = 64 * MiB
"""Names, values and answers of the requests in flight, together. A put holds its values twice, as
received and as records, so a fully loaded node needs up to twice this memory."""

LOCAL_COPIES_MAX: Final = 10_000
"""Keys that one handle caches for buckets with ``max_stale``. A watch keeps each copy current.
After a failure all these watches begin again, within a second or two at this number."""

LOCAL_COPIES_BYTES_MAX: Final = 32 * MiB
"""Their records together. A member keeps the watched records of eight such handles."""

READ_LEASE_SECONDS: Final = 0.5
"""The default term of a read lease. Writes wait a little longer for a holder that has died."""

READ_LEASE_STRETCH_MAX: Final = 3
"""Between far or many owners, a lease lasts up to this many times ``read_lease``."""

READ_LEASE_IDLE_SECONDS: Final = 60
"""A member keeps its read leases for this long after its last read."""

LOAN_KEYS_MAX: Final = 16_384
"""Keys that one process borrows from one member."""

CLIENT_TABLE_BYTES: Final = 16 * MiB
"""Memory for the copies that a client has borrowed."""

READ_TABLE_BYTES: Final = 64 * MiB
"""The default size of the table that holds a member's copies under read leases."""

CALLS_AT_ONCE: Final = 128
CALLS_AT_ONCE_BYTES: Final = 4 * MiB
"""Calls of one process in flight before others wait. Large calls are limited by their bytes."""

CALLS_WAITING_MAX: Final = 65_536
CALLS_WAITING_BYTES: Final = 256 * MiB
"""Calls that wait: as many as a ring serves within the default timeout. More would time out. The
number also limits the tasks of an event loop that are within a call (``waiting_tasks.py``)."""

ANSWER_SMOOTHING: Final = 16
"""A read reserves the average size of about this many earlier answers."""

TRAILING_MAX: Final = 1024
"""Answered reads that still wait for a late owner, to repair it. They are background work. Beyond
this the oldest is dropped, and the next read of its key repairs."""

CREDIT_MESSAGES: Final = IN_FLIGHT_MAX
"""Flow control: the *credit* that a node has at one peer, which is the number of requests that it
may leave unanswered there. As many as it may have in flight, so that only a peer that is silent
while others answer reaches the limit."""

CREDIT_BYTES: Final = 32 * MiB
"""Unanswered bytes of one node at one peer: the memory that a connected but silent peer costs a
sender, in libzmq's queue or in the peer's own. Receive queues have no limit (``transport.zeromq``
explains why). So a member holds at most this and one message for each other member and client."""

CREDIT_PROBE_SECONDS: Final = 0.5
CREDIT_PROBE_SECONDS_MAX: Final = 30.0
"""A peer without credit gets one more request after this time, in case its answers were lost rather
than late. The backoff then doubles each time, up to the maximum."""

HEDGE_FLOOR_SECONDS: Final = 0.001
"""A read is *hedged* by also asking another owner when an answer is late. That never happens
earlier than this: a shorter delay is caused by this process itself."""

HEDGE_SHARE: Final = 0.1
HEDGE_BURST: Final = 20
"""Hedged requests for each read: the extra work that a slow peer may cause, whatever else is wrong.
The burst is a token bucket's capacity, for the reads in flight to a peer when it freezes."""

RETRY_SHARE: Final = 0.1
RETRY_BURST: Final = 20
"""Retries at another owner after ``Overloaded``, per request, and the burst allowed after a quiet
period. Retries that grow with the load keep a ring down (Bronson and others, HotOS 2021)."""

BACKGROUND_BYTES_PER_SECOND: Final = 16 * MiB
"""Base rate of repair, hints and transfers, unless a limit is set: 5,000 rows of a KiB. The rate
starts here, and its floors are fractions of it."""

RESTORING_BYTES_PER_SECOND: Final = 16 * MiB
"""Floor of a member that restores lost copies: 56 GiB an hour. Until it is done, one more loss
stops the quorum."""

BACKGROUND_ROW_BYTES: Final = 2 * KiB
"""Cost of a row in addition to its bytes: both sides process it for some 30 us."""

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
"""Peers and clients whose clocks are compared with this node's. Beyond it the oldest is dropped."""

SILENT_PEER_SECONDS: Final = 120.0
"""A member forgets what it has noted of a process that has been silent for this long. Clients end
without notice, so its tables would otherwise fill with all that it has ever served."""

QUEUE_SECONDS: Final = 0.1
"""If every frame has waited for this long, this node is overloaded. It then refuses to coordinate
new requests, so that it answers the accepted ones in time (CoDel: Nichols and Jacobson 2012)."""

QUEUE_INTERVAL_SECONDS: Final = 0.1
"""The interval in which every frame must have waited. A burst passes within it."""

PARKED_MAX: Final = 1024
"""Requests of a newer epoch that wait for the topology. Beyond it they are dropped and counted, and
the sender retries."""

RESTARTS_MAX: Final = 8
"""How often one request may restart after a ``Refresh`` (a refusal for an outdated topology), so
that two members with different topologies cannot send it back and forth for ever."""

RETURNED_PEER_SECONDS: Final = 600.0
"""For this long after a peer's return, reads also ask it, beyond their quorum, so that read repair
reaches it."""

FORWARD_LATE_SECONDS: Final = 0.25
"""If an owner has not answered a forwarded request after this long, other requests avoid it, and a
read is also sent to the next owner. Far above the time of a coordinator, which hedges its own reads
after 30 ms."""

SLOW_MISSES_SECONDS: Final = 1.0
"""If a peer was slow for longer, its senders may have run out of credit, so that it has missed
messages."""

ANSWER_LOST_SECONDS: Final = 10.0
"""This long after its deadline an answer counts as lost, and its owner is tried again. No host is
expected to hold its GIL for longer."""

# --- transport ------------------------------------------------------------------------------------

LINK_BYTES_PER_SECOND: Final = 250_000
"""A peer's share of the slowest supported link, one of 6 Mbit/s with other traffic. Timeouts for
records grow accordingly: a record that is requested again too early crosses the link twice."""

DRAIN_FRAMES_MAX: Final = 256
"""Frames received from a socket before other callbacks of the loop run."""

SEND_QUEUE_FRAMES: Final = 1000
"""libzmq's high-water mark for each peer, in frames. A peer with a full queue is unreachable."""

LOOKUPS_MAX: Final = 16
"""Host names that are looked up at once, each in a thread that a silent name server blocks."""

HOST_NAMES_MAX: Final = 2 * MEMBERS_MAX
"""Host names whose last known addresses are kept: those of all members, before and after a move."""

CLOSE_SECONDS_MAX: Final = 2.0
"""A close ends within this time, whatever the peers do. A hand-over may precede it."""

# --- storage --------------------------------------------------------------------------------------

ROW_HEAD_BYTES: Final = 192
"""The first bytes of a large row, which an engine may keep apart so that they can be read without
the rest. They hold the vector clock and the versions of nearly any record."""

RANGE_ROWS_MAX: Final = 1024
"""Rows of an ordered bucket that an owner examines for one answer, deleted ones included."""

SCAN_PAGE_ITEMS: Final = 128
"""Half of the rows that an owner reads at a time for a listing: one or two milliseconds of work."""

SCAN_PAGE_BYTES: Final = 256 * KiB
"""Bytes in one page of a transfer, at least one row."""

STREAM_BLOCK_BYTES: Final = 1 * MiB
"""Size of a stream's block at the full background rate. From near sources, one block is under way
at a time, so this size in each round trip bounds the rate."""

SOURCE_SILENT_SECONDS: Final = 10.0
"""After this long without an answer, a transfer skips a peer whose copy it does not need."""

# --- trees ----------------------------------------------------------------------------------------

TREE_STEP_ROWS: Final = 256
"""Rows that each step of building a Merkle tree reads: one or two milliseconds of work."""

TREE_STEP_SECONDS: Final = 0.01
"""Time between two of these steps. A store of 10^6 rows has its trees back within a minute, at the
cost of a sixth of a core."""

TREE_BEGIN_ROWS: Final = 16
"""To begin the scan of a partition costs as much as this many rows of a step."""

TREE_RETRY_SECONDS: Final = 1.0
"""Initial backoff after a partition could not be read. The backoff doubles each time."""

TREE_RETRY_SECONDS_MAX: Final = 8.0
"""Maximum backoff. Once other owners have restored the lost rows, the partition gets its tree."""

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
"""Concurrent exchanges with one peer. Most end with their first answer, so this is a window over
the round trip."""

EXCHANGES_MAX: Final = 32
"""Concurrent exchanges of one node. Each holds a page of 4,096 keys, which is 4.5 MB at most."""

EXCHANGE_LISTINGS_MAX: Final = 32
"""Key listings that a node makes for its peers at once. Further requests are dropped, and repeated
by the peer."""

EXCHANGE_KEYS: Final = 64
"""Records that an exchange transfers before they are durable."""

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
"""How long an answer to a round waits for earlier reads. It is then sent without their partitions,
in time for the member that leads the round."""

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
"""Default of ``hint_bytes_per_target``: enough for some 400,000 keys that an owner missed, if this
member owns them too, so that its hints only refer to its own rows. On a fallback replica, hints
hold the data itself. Anti-entropy finds the writes beyond that."""

HINT_BYTES: Final = 256 * MiB
"""Default of ``hint_bytes``, for all members together: their outages never fill this disk."""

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
"""Time between two topology messages to another member. So a member that missed an announcement,
because no other had a link to it, learns of the newer topology."""

REMOVE_SECONDS: Final = 10.0
"""A member in memory is lost after it was silent for this long: no host is expected to hold its GIL
for longer."""

REPLACE_SECONDS: Final = 10.0
"""How long a member with a data directory has to be silent before another process at its address
replaces it. The member may have moved, and still be starting."""

JOINT_SECONDS: Final = 1.0
"""How long the requests of a moving partition wait for an unreachable new owner."""

VOTER_SECONDS: Final = 60.0
"""A voter that is down for this long is replaced by another member."""

FOUND_GRACE_SECONDS: Final = 1.0
"""How long a founder waits for silent seeds, because one of them may know an existing ring."""

OLD_PLACE_SECONDS: Final = 2.0
"""A member that returns at another address may be a copy of its data directory. While the link to
the old address is up, it is refused as a copy only after this long: a dead link takes nearly as
long to fail."""

HEARSAY_SECONDS: Final = 10.0
"""How long a founder waits after another process has reported a ring. A running process repeats the
report ten times a second, but may be frozen for as long as a host holds its GIL at most. The wait
is finite, because the ring may no longer exist."""

TRANSACTION_KEYS_MAX: Final = 100
TRANSACTION_BYTES_MAX: Final = 4 * MiB
"""The most keys that a transaction's function names, and the most bytes that it writes to them."""

TRANSACTIONS_AT_ONCE: Final = 64
"""Concurrent transactions of a batch or an index check. More would hold their keys for too long."""
