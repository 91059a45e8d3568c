"""The quorum write: a put at its coordinator, as in sections 4.5 and 4.6 of the Dynamo paper.

1. The coordinator, one of the key's N owners, creates the new version. It writes the record
   locally, and sends it to the other owners. For an owner that is down, it sends a hint to a
   fallback member.
2. It waits until its own write is durable, and W owners have acknowledged, itself included. The
   request's consistency *level* says what W is. Hints do not count, so that R + W > N holds.
3. It replies with the context of the new version.

A put that fails before anything was sent ends as ``UNAVAILABLE``. A put that fails later ends as
``INDETERMINATE``: some owner may hold the write, and nothing is rolled back.

The table of pending requests calls ``start`` and the ``on_`` methods, and the runtime carries out
the effects that they return. Members run the subclass ``PutOp`` (``put.py``), which
adds what the paper leaves out, such as owners that change during the put.
"""

from __future__ import annotations

from dynamokv.ports import Row
from dynamokv.protocol.base.effects import NO_RECORDS, AcknowledgedRecords, Coordinated, Effect
from dynamokv.protocol.coordinator import visibility
from dynamokv.protocol.coordinator.new_versions import count_refusals, make_all
from dynamokv.protocol.coordinator.quorum import LOST, WON, QuorumOperation, quorum_of
from dynamokv.protocol.coordinator.sloppy_quorum import NO_FALLBACKS, Fallbacks
from dynamokv.protocol.coordinator.write_path import replicate
from dynamokv.protocol.coordinator.write_set import SPLIT_BATCH, WriteSet
from dynamokv.protocol.node_state import NodeState
from dynamokv.types import NodeId
from dynamokv.wire.messages import FailedCode, Message, Purpose, PutDone, PutRequest, Replicate


class QuorumPut(QuorumOperation[NodeState]):
    """One ``PutRequest``, which may be a batch of keys with the same owners.

    Attributes:
        writes: the keys and their new records.
        owner_sets: the owners of the keys. There are several sets only after a change of the ring.
        quorum: who has acknowledged (``yes``) and who has ``failed``. Its ``result`` is ``WON`` at
            W acknowledgements, and ``LOST`` once W is out of reach.
        fallbacks: the unreachable owners, and the members that keep hints for them.
        awaits_own_write: the reply has to wait for this node's own disk. It is false once the local
            write is durable, and if this node stores nothing.
    """

    request: PutRequest
    writes: WriteSet
    owner_sets: visibility.OwnerSets
    fallbacks = NO_FALLBACKS
    awaits_own_write = True

    # --- 1. Create the new version, write it locally, and send it to the other owners -------------

    def start(self, state: NodeState) -> list[Effect]:
        """Begin the put, or refuse it before anything is written."""
        keys, owners = state.ring.locate_all(self.request.names)
        if owners is None:
            # The ring has changed since the sender made this batch. ``REGROUP`` makes the sender
            # group the keys by their owners again.
            return self._end(FailedCode.REGROUP, "the keys have different owners now")
        if state.node_id not in owners:
            # The sender has mistaken this node for a former member that had the same address. After
            # this refusal, it tries the next owner.
            text = "the put was sent to a member that does not own its keys: retry the call"
            return self._end(FailedCode.UNAVAILABLE, text)
        self.owner_sets = (owners,)
        peers = self._choose_replicas(state, keys[0], self.request.level)
        if self.quorum.result is LOST:
            return self._end(*self.quorum.why_not(state))
        self.writes = writes = self._create_versions(state, keys)
        if not writes.keys:
            return self._refuse(state)
        return self._replicate(state, [*zip(writes.keys, writes.records, strict=True)], peers)

    def _choose_replicas(self, state: NodeState, key: bytes, level: int) -> list[NodeId]:
        """Return the other owners that can be reached, and find fallback members for the rest."""
        self.epoch = state.ring.epoch
        self.quorum = quorum_of(state, level, *self.owner_sets)
        peers = []
        unreachable = {}
        for owner in self.quorum.owners:
            if owner == state.node_id:
                continue
            if why_not := state.why_not(owner):
                unreachable[owner] = why_not
                self.quorum.leave_out(owner, why_not)
            else:
                peers.append(owner)
        self.fallbacks = NO_FALLBACKS
        if unreachable:
            self.fallbacks = Fallbacks.find(state, self.owner_sets, key, unreachable)
        return peers

    def _create_versions(self, state: NodeState, keys: list[bytes]) -> WriteSet:
        """Give each key a new version, whose vector clock covers the versions that it replaces."""
        if state.reader.working_set.may_retry:  # This step has changed nothing so far.
            # If a row is not in memory, the runtime fetches it and repeats this step. But the step
            # must not be repeated once it has made versions. So the rows that the hints for
            # unreachable owners will need later are loaded now.
            others = [it for it in self.owner_sets[0] if it != state.node_id]
            state.hints.require(filter(state.why_not, others), keys)
        writes = WriteSet(keys, make_all(state, self.request, keys), self.request.contexts)
        if writes.errors:
            count_refusals(state, writes.errors)
        # With contexts, the records may keep siblings. The table of pending requests charges their
        # size, ``stored_bytes``, to the limit on large records.
        if self.request.contexts:
            self.stored_bytes = sum(map(len, writes.records)) - sum(map(len, self.request.values))
        return writes

    def _refuse(self, state: NodeState) -> list[Effect]:
        """End a put that has made no version: each key has its error, or the batch is too large.
        ``SPLIT_BATCH`` makes the sender repeat the keys one by one."""
        if self.writes.errors:
            return self._reply(state)
        return self._end(SPLIT_BATCH, "the keys keep too large siblings for one batch")

    def _replicate(self, state: NodeState, rows: list[Row], peers: list[NodeId]) -> list[Effect]:
        """Write ``rows`` locally, and send the records to these owners and the fallback members."""
        message = self._message(state, self.writes.keys, self.writes.records)
        hints = []
        if self.fallbacks.unreachable:
            # The coordinator keeps hints too, and writes them together with its own copy.
            if self.awaits_own_write:
                rows += self.fallbacks.local_hints(state, self.quorum, self.writes)
            hints = self.fallbacks.send_hints(message)
        own_rows = rows if self.awaits_own_write else None
        return replicate(state, self.id, own_rows, message, peers) + hints

    def _message(self, state: NodeState, keys: list[bytes], records: list[bytes]) -> Replicate:
        """The message that asks an owner to store these records."""
        # The purpose tells the owners whether only reads in this region have to see the write.
        purpose = visibility.purpose_of(state.ring, self.request.level, self.owner_sets)
        if self.request.keeps_expiry and purpose is Purpose.CALL:
            # This also asks an owner to return its record, if that has another expiry.
            purpose = Purpose.EXPIRY
        # ``_head`` is the request's id, the ring's version, and the milliseconds that are left.
        return Replicate(*self._head(state), keys, records, purpose)

    # --- 2. Wait for W acknowledgements -----------------------------------------------------------

    def on_reply(self, state: NodeState, peer: bytes, message: Message) -> list[Effect]:
        """Count an acknowledgement. This node's own durable write arrives here as well."""
        replica = NodeId(peer)
        if replica == state.node_id:
            self.awaits_own_write = False
        if replica in self.fallbacks.owner_of:
            self.fallbacks.on_acknowledged(replica)
        else:
            self.quorum.add(replica)
        return self._advance(state)

    def on_failure(
        self, state: NodeState, peer: bytes, reason: str, *, untouched: bool
    ) -> list[Effect]:
        """Note that a replica will not acknowledge. ``untouched``, whether it has certainly stored
        nothing, makes no difference here."""
        self.quorum.fail(NodeId(peer), reason)
        if peer == state.node_id:
            return self._give_up(f"the coordinator's own disk failed: {reason}")
        return self._advance(state)

    def on_timer(self, state: NodeState, now: float) -> list[Effect]:
        """At the deadline, fail."""
        if now < self.deadline:
            self.turn = self.deadline  # when the timer fires next
            return []
        for owner in self.quorum.owners:
            self.quorum.fail(owner, "no answer in time")
        return self._give_up()

    def _advance(self, state: NodeState) -> list[Effect]:
        """End the wait, if the answers so far decide the put."""
        if (result := self.quorum.result) is LOST:
            return self._lose(state)
        # Without the local write, a crash could make this node forget a version that it issued.
        return self._reply(state) if result is WON and not self.awaits_own_write else []

    def _lose(self, state: NodeState) -> list[Effect]:
        """W is out of reach."""
        return self._give_up()

    # --- 3. Reply ---------------------------------------------------------------------------------

    def _reply(self, state: NodeState) -> list[Effect]:
        self.done = True
        return self._acknowledge(state, self, self.writes)

    def _acknowledge(self, state: NodeState, call: Coordinated, writes: WriteSet) -> list[Effect]:
        """Tell the origin of ``call`` that ``writes`` have their quorum."""
        quorum = self.quorum
        written = NO_RECORDS
        if visibility.meets_quorum_reads(state.ring, self.request.level, self.owner_sets):
            # R + W > N, so quorum reads must see this write, even those that a read lease answers
            # from a cache. ``acknowledge`` holds the reply back until no cached copy is older.
            stored = [*quorum.yes]
            asked = {*quorum.owners}.difference(quorum.failed)
            written = AcknowledgedRecords(writes.keys, writes.records, stored, asked, is_new=True)
        return state.acknowledge(call, self._receipt(writes), written)

    def _receipt(self, writes: WriteSet) -> Message:
        return PutDone(
            id=self.origin.id,
            epoch=self.epoch,
            needed=self.quorum.needed,
            replicas=[*self.quorum.yes],
            sloppy=False,
            hinted=[*self.fallbacks.hinted],
            contexts=writes.contexts,
            errors=writes.errors,
        )

    def _give_up(self, detail: str = "") -> list[Effect]:
        return self._end(FailedCode.INDETERMINATE, detail)
