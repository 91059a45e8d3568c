"""Linearizable reads of atomic keys at any owner (a replica, and so a Paxos acceptor).

Such a read writes nothing, and does not involve the *coordinator*, the owner that proposes.

A value is chosen and current if a majority holds it, and has promised no higher ballot than the one
that wrote it. No proposer of another ballot can then have chosen anything else, and the proposer of
that ballot builds on all that it has proposed.

So an owner reads its own durable copy, and has a majority confirm that they have the same promise
and the same record. That exchange is the same as the Prepare phase of a batch, so this operation
inherits from ``AtomicBatchOp``. The base class calls ``_read_own``, sends the question in
``_prepare``, and calls ``_on_promised`` once a majority has confirmed. A key that cannot be read
this way gets the outcome ``ALONE``: the caller then asks the coordinator for that key alone. If no
majority confirms, the caller asks the coordinator for all keys.
"""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.base.effects import Effect, answer
from dynamokv.protocol.extensions.paxos.batch import AtomicBatchOp
from dynamokv.protocol.extensions.paxos.decision import read
from dynamokv.protocol.extensions.state import ExtendedState
from dynamokv.records import record as records
from dynamokv.records.keys import partition_of
from dynamokv.records.registers import Register, latest
from dynamokv.wire.messages import FailedCode
from dynamokv.wire.messages.atomic import ALONE, AtomicBatch, decode_outcome, encode_outcome


def confirmable_copy(
    state: ExtendedState, key: bytes
) -> tuple[bytes, bytes, Register | None] | None:
    """Return this member's promised ballot for a key, its record, and the register (the value with
    its ballot) in that record, all as they are on disk.

    Returns ``None`` if the value was written under another ballot than the promised one, or if the
    promise was made under other owners. A majority that agrees proves nothing then, and the
    coordinator has to read.
    """
    assert state.ring.topology is not None
    partition = partition_of(key)
    record = state.reader.visible(key) or records.ABSENT
    ballot = state.acceptor.durable.get(partition, b"")
    register = latest(record)
    is_of_ballot = not record or (register is not None and register.ballot == ballot)
    # A ballot begins with the version of the partition, which changes with its owners.
    is_current = ballot[:8] == state.ring.topology.versions[partition].to_bytes(8)
    return (ballot, record, register) if is_of_ballot and is_current else None


class AtomicReadsOp(AtomicBatchOp):
    """An ``AtomicBatch`` that only reads, or a single read.

    Attributes:
        ballots, records, registers: by key, what the other owners are asked to confirm.
        keys, outcomes: parallel lists, with one entry for each read.
        spare: the questions to the owners beyond a majority, which are held back at first.
    """

    def _restore(self, keys: list[bytes], sent: Any, own: Any) -> None:
        """Continue a single read whose question the fast path has sent. The base class calls this
        in place of ``start``. ``own`` is what ``confirmable_copy`` has returned."""
        self.keys = keys
        [key] = keys
        self.ballots[key], self.records[key], self.registers[key] = own

    def _read_own(self, state: ExtendedState) -> list[Effect]:
        """Read this member's copies, and ask the other owners to confirm them."""
        for key in dict.fromkeys(self.keys):
            if self._cut_before(state, key):
                break  # The answer is full, so the reads from this key on were dropped.
            if found := confirmable_copy(state, key):
                self.ballots[key], self.records[key], self.registers[key] = found
                self.stored_bytes += len(self.records[key])
        # If no key can be read here, there is nothing to confirm, and all outcomes are ``ALONE``.
        return self._prepare(state) if self.records else self._on_promised(state)

    def _on_promised(self, state: ExtendedState) -> list[Effect]:
        """Answer with the confirmed values. If a key has a newer write, that write had not ended
        when the read began, so the read need not show it.
        """
        wall_ms = state.clock.wall_ms()
        # ``read`` gives ``None`` for a key that a transaction holds, and for an expired value.
        # Clocks differ, so another owner might still return a value that has expired here. The
        # coordinator therefore has to write the key as empty before any caller is told that it has
        # expired.
        found = {key: read(register, wall_ms) for key, register in self.registers.items()}
        self.outcomes = [encode_outcome(*it) if it else ALONE for it in map(found.get, self.keys)]
        if type(self.request) is AtomicBatch:
            return self._on_accepted(state)  # which only sends the answer
        if self.outcomes == [ALONE]:
            return self._fail("only the key's coordinator can serve this read")
        done = decode_outcome(self.origin.id, self.outcomes[0])
        # ``is_covered``: the owners that have confirmed are known to hold these records.
        return self._answer(state, done, self.records, is_covered=True)

    def on_timer(self, state: ExtendedState, now: float) -> list[Effect]:
        """An owner is late: ask the remaining (``spare``) ones, or leave the read to the
        coordinator."""
        # Once all owners are asked, give up if one has failed. If they are only slow, wait for half
        # of the request's time, because the coordinator would have to wait for them too.
        halfway = (self.began + self.deadline) / 2
        if not self.spare and (self.quorum.failed or now >= halfway):
            return self._fail("no majority of the owners confirmed the value before the timeout")
        self.turn = now + state.patience(state.load.hedging.delay)  # the next timer
        return self._ask_remaining_owners()

    def _fail(self, reason: str = "no majority of the owners accepted the batch") -> list[Effect]:
        """Have the caller repeat each read at the coordinator."""
        self.done = True
        failed = self.quorum.failed_as(self.origin.id, FailedCode.REPEAT, reason)
        return [answer(self.origin, failed)]
