"""A get of ordinary keys on the fast path: a digest read with R = 2.

This member reads its own records, and sends their digests to one other owner (replica). If that
owner answers that the digests match its records, ``FastQuorums``, which counts the answers, calls
``FastGet.finish`` to reply. If they differ or the answer is late, the *general path* takes over:
the slower ``GetOp``, which asks further owners, merges versions and repairs.

A ``FastGet`` only holds data, and has no handlers. ``start`` makes and registers it, and ``full``
turns it into the general operation.
"""

from __future__ import annotations

from dynamokv.errors import StorageError
from dynamokv.protocol.base.effects import Effect, Origin, Send, answer
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.read_set import ReadSet, seals_of
from dynamokv.protocol.coordinator.sloppy_get import SloppyGet
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.protocol.fast_path.quorum_of_two import LEVELS, MAJORITY, FastQuorums, FastRead
from dynamokv.records.record import digests, fitting
from dynamokv.types import SLOPPY
from dynamokv.util.classes import constructor
from dynamokv.wire.message_size import MESSAGE_BYTES
from dynamokv.wire.messages import Fetch, GetDone, GetRequest

# Quicker constructors of these named tuples.
_new_fetch = constructor(Fetch)
_new_get_done = constructor(GetDone)
_new_send = constructor(Send)


def start(quorums: FastQuorums, origin: Origin, request: GetRequest) -> list[Effect] | None:
    """Start a get. ``None`` leaves it to the general path, before it has had any effect."""
    state = quorums.state
    names = request.names
    # The general path avoids slow peers, and also asks the peers that are just back from an outage.
    if request.level not in LEVELS or state.peers.slow or state.peers.returned:
        return None
    if state.peers.full and request.level in SLOPPY:
        return None  # Fallback members may have the writes that owners with full disks refused.
    keys, owners = state.ring.locate_all(names)  # no owners if they differ between the keys
    # ``others`` is empty unless this member is one of two or three owners, all of them healthy.
    if not (owners and (others := quorums.healthy_others[owners])):
        return None
    size = sum(map(len, names), MESSAGE_BYTES)
    if not quorums.pending.admits(size, reads=True):
        return None  # The limits on load leave no room.
    get = FastGet(state, origin, request, keys, owners, size)

    # Choose the peer. If some members are slower or farther away than others, take the best one.
    # Otherwise use round robin.
    load = state.load
    now = get.began
    rotation = state.requests.read_turn
    if load.answer_times.lags or state.ring.far or state.round_trips.distances:
        peer = state.read_order(others, rotation, now)[0]
        get.hedge_delay = load.hedge_delay((peer,))
    else:
        peer = others[rotation % len(others)]
        get.hedge_delay = load.hedging.delay
    if load.credit.is_behind(peer, now - load.hedging.delay, now):
        return None  # its answer to an earlier read is overdue

    try:
        get.found = found = fitting(map(state.reader.visible, keys))
    except StorageError:
        return None  # the general path reads from the other owners
    del keys[len(found) :]  # The caller asks again for what does not fit into one answer.
    get.version = state.ring.version
    get.horizons_raised = state.horizons.raised
    get.yes = [state.node_id]  # the owners that agree so far
    get.turn = min(get.deadline, now + get.hedge_delay)  # when its timer fires
    state.requests.read_turn = rotation + 1
    load.hedging.budget.earn()  # hedged requests are limited to a share of all reads
    # Register it, note the peer as ``asked``, and take that peer's flow-control credit.
    id = quorums.pending.enter(get, (peer,), sum(map(len, keys), MESSAGE_BYTES))
    fetch = _new_fetch(id, get.version, request.budget_ms, keys, digests(found))
    effects: list[Effect] = [_new_send(peer, fetch)]
    get.sent = effects  # kept for retransmission
    return effects


class FastGet(FastRead):
    """A get that waits for its peer.

    Attributes:
        keys, found: the row keys, and this member's records, as many as fit into one answer.
        version: the version of the ring when they were read.
        horizons_raised: ``horizons.raised`` at that time. The number changes whenever this member
            may begin to collect further tombstones.
        hedge_delay: seconds after which a further owner is asked.
    """

    reads = True
    found: list[bytes]
    version: int
    horizons_raised: int
    hedge_delay: float

    def finish(self, state: ExtendedState) -> list[Effect] | None:
        """Reply with this member's records, which the peer has confirmed."""
        if self.horizons_raised != state.horizons.raised:
            return None  # tombstones may have been collected since: the general path reads again
        found = self.found
        # Under a read lease, this member may serve the next reads of these records alone.
        state.after_read(self.began, self.keys, found, self.yes)
        # A caller that means to write back asks for *seals*: checksums that let it use the records'
        # vector clocks as the causal contexts of a put.
        seals = seals_of(state, self.keys, found) if self.request.sealed else []
        done = _new_get_done(
            id=self.origin.id,
            epoch=self.epoch,
            needed=MAJORITY,
            replicas=self.yes,
            records=found,
            seals=seals,
        )
        return [answer(self.origin, done)]

    def full(self, state: ExtendedState) -> GetOp:
        """The general operation that takes over. It is not started, but put into the state in which
        its ``start`` would have left it. ``reads`` has the local answer, and ``waiting`` has the
        peer that was asked. ``spare`` has the remaining owner, which is asked too (a *hedge*) if no
        answer has come by the time ``turn``. ``backoff`` is the pause between hedges.
        """
        kind = SloppyGet if self.request.level in SLOPPY else GetOp
        get = kind(self.id, self.origin, self.request, self.began)
        get.epoch = self.epoch
        get.version = self.version
        get.quorum = self.quorum(state)
        get.reads = ReadSet(self.keys, get.quorum, is_split=False)
        get.waiting = [*self.asked]
        get.reads.add_local(state.node_id, self.found, self.horizons_raised)
        get.spare = [it for it in self.owners if it not in (state.node_id, *self.asked)]
        get.backoff = self.hedge_delay
        get.turn = self.turn
        return get
