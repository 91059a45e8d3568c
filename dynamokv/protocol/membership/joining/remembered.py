"""Remembered addresses: which of the addresses in its directory a member may use.

A member may start at another address than its data directory has recorded. The directory was then
either moved or copied, and nothing in it says which. If it is a copy, the addresses in it belong to
the original ring. So the member treats those addresses as *unconfirmed* until its own settings lead
to them.

For example, a staging ring starts from disk images of production, with seeds of its own. Its
records still name the production addresses. If it connected there, it would join production.

``load`` decides at the start which addresses are unconfirmed. ``Meetings``, the part that looks for
split brains, then asks anonymously who runs at those addresses. It reports the facts that may
confirm them: where the seeds lead (``on_seeds``), who has answered (``on_answer``), who has called
(``on_caller``), and that no process with this member's id runs at its old address
(``on_original_absent``). ``Lifecycle`` calls ``before_adopting`` for each new topology, and stores
``rows`` together with that topology. ``Lifecycle`` connects only to ``usable`` addresses.

Rules:
    - At an unconfirmed address, a member only asks who is there, and does not give its node id
      (``meetings.py``). Otherwise a copy would get the messages for an original that is down.
    - All addresses are confirmed if a seed is one of them, or if a seed was the address of a member
      earlier. The settings then name this ring, even if all its members have moved since.
    - A single address is confirmed if the process there calls this member. It is also confirmed if
      that process has the same ring record as this member, and the member's settings lead to the
      ring of that record. The original ring fails this test, because the record of a copied ring
      differs once the copies have recorded their new addresses.
    - A member with the setting ``moves_without_seeds`` has no other way to its ring than the
      addresses in its directory. So the other members' addresses stand in for seeds, once the
      original is not found at the recorded address. That address stays unconfirmed, so an original
      that answers late still keeps its copy out.
    - No unconfirmed address is passed on, because its receiver would call it. Clients get a
      placeholder. A new member needs the true record, so it waits until that record has no
      unconfirmed address.
    - Unconfirmed addresses are stored with the record. Copies of some members may start while the
      original ring is down, and must not call its other members after their next restart.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import replace

from dynamokv.errors import StorageError
from dynamokv.ports import Reader, Row
from dynamokv.protocol.base.effects import Effect, Write
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.node_state import NodeState
from dynamokv.records import keys as row_keys
from dynamokv.ring.record import RingRecord, addresses_of, named, withheld
from dynamokv.types import NodeId
from dynamokv.wire.messages import JoinRequest
from dynamokv.wire.messages.introductions import Introduction


class RememberedAddresses:
    """The addresses that one member has from its directory. ``Lifecycle`` loads them at the start,
    and ``Meetings`` reports who has answered or called.

    Attributes:
        unconfirmed: the addresses that the member's settings have not led to.
        sightings: the processes of its ring that have answered at unconfirmed addresses.
        stand_ins: the addresses that stand in for seeds, once they are confirmed.
    """

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self.unconfirmed: set[str] = set()
        self.sightings: dict[str, Introduction] = {}
        self.stand_ins: set[str] = set()
        self._met: set[str] = set()  # addresses that the seeds have led to, or that have called
        self._former_seeds: set[str] = set()  # seeds that were addresses of members earlier
        self._has_row = False  # the store has a row of unconfirmed addresses

    def load(self, stored: RingRecord | None, successors: Sequence[str]) -> None:
        """Find out whether the directory is at its own address.

        Args:
            stored: the record in the directory.
            successors: the addresses of another ring that this member was about to join, after a
                split brain.
        """
        state = self._state
        members = addresses_of(stored)
        here = state.settings.address
        # The addresses that an earlier run left unconfirmed.
        left_unconfirmed = words_in(state.reader, row_keys.UNCONFIRMED_ROW)
        # The member's last address, for when the record has dropped it.
        last = words_in(state.reader, row_keys.LAST_ADDRESS_ROW) or [here]
        home = members.get(state.node_id, last[0])  # where the directory ran before
        self._has_row = bool(left_unconfirmed)
        self._former_seeds = state.seeds.keys() & words_in(state.reader, row_keys.FORMER_SEEDS_ROW)
        # The directory is at a new address, and none of the seeds is known to have been the address
        # of a member.
        if home != here and not self._former_seeds:
            self.unconfirmed = {home, *members.values(), *successors, *left_unconfirmed} - {here}
            if state.settings.moves_without_seeds and state.node_id in members and not successors:
                self.stand_ins = {*members.values()} - {home, here, *left_unconfirmed}
        else:
            # A member that runs at an address that was left unconfirmed is back in the original
            # ring.
            self.unconfirmed = set() if here in left_unconfirmed else {*left_unconfirmed}
        self.on_seeds(seeds.addresses(state).values())

    def usable(self, addresses: Iterable[str]) -> list[str]:
        """These addresses without the unconfirmed ones."""
        return [address for address in addresses if address not in self.unconfirmed]

    def for_strangers(self, record: RingRecord) -> RingRecord:
        """The record for a process that is no member, with placeholders for the unconfirmed
        addresses."""
        if not self.unconfirmed:
            return record
        members = [
            replace(it, address=withheld(it.address)) if it.address in self.unconfirmed else it
            for it in record.members
        ]
        return replace(record, members=tuple(members))

    def why_not_admitted(self, request: JoinRequest) -> str:
        """Why a new member may not have the record yet; empty if it may."""
        record = self._state.ring.topology
        if record is None or record.member(NodeId(request.node_id)):
            return ""
        absent = self.unconfirmed.intersection(addresses_of(record).values())
        replaced = named(record, request.replace)
        absent -= {replaced.address} if replaced else set()
        if not absent:
            return ""
        return (
            f"this ring has new addresses, and may be a copy of the one at {min(absent)}, so no "
            "member joins while that one is missing: start it; remove it from the ring if it is "
            "permanently gone"
        )

    def on_seeds(self, addresses: Iterable[str]) -> None:
        """The seeds lead to the processes that have these addresses."""
        if self.unconfirmed:
            self._met.update(addresses)
            # One match shows that the settings name the remembered ring, and confirms all.
            if not self.unconfirmed.isdisjoint(self._met):
                self._set_unconfirmed(())

    def on_caller(self, address: str) -> None:
        """The process at this address has connected to this member."""
        if self.unconfirmed:
            self._met.add(address)
            self._set_unconfirmed(self.unconfirmed - {address})

    def on_original_absent(self, address: str) -> None:
        """No process with this member's id answers at its recorded address."""
        sighted = {it.member for it in self.sightings.values()}
        if self.stand_ins and self._state.node_id not in sighted:
            # The recorded address is confirmed too if another member of the ring has answered
            # there, as happens when containers swap addresses.
            self._met |= self.stand_ins
            self._set_unconfirmed(
                self.unconfirmed - self.stand_ins - ({address} & self.sightings.keys())
            )

    def on_answer(self, address: str, me: Introduction, other: Introduction) -> None:
        """A process at an unconfirmed address has introduced itself as ``other``; ``me`` is this
        member. A *lineage* is a hash of the members' ids and addresses in a record, so equal epochs
        and lineages mean the same record. A former member names no cluster."""
        members = addresses_of(self._state.ring.topology)
        # The record has this member at its present address, or has a member that the seeds have led
        # to, or that has called.
        is_led_to = members[self._state.node_id] == me.address or self._met & {*members.values()}
        if other.ring != me.ring or not other.cluster:
            self.sightings.pop(address, None)
        elif is_led_to and (other.epoch, other.lineage) == (me.epoch, me.lineage):
            self._set_unconfirmed(self.unconfirmed - {address})
        else:
            self.sightings[address] = other

    def before_adopting(self, newer: RingRecord) -> None:
        """Note the addresses that a newer record adds, and the seeds that it drops."""
        state = self._state
        new = addresses_of(newer)
        here = state.settings.address
        old = addresses_of(state.ring.topology)
        self._former_seeds |= (state.seeds.keys() & old.values()) - {*new.values()}
        # A record that has this member at its present address adds nothing unconfirmed.
        if self.unconfirmed and new.get(state.node_id) != here:
            # The record may come from a later snapshot, and name more of the original ring.
            self.unconfirmed |= {*new.values()} - {*old.values(), *self._met, here}

    def forget_former(self) -> None:
        """Forget the unconfirmed addresses that are no longer in the ring record.

        The caller must close the links to those addresses in the same step.
        """
        self._set_unconfirmed(
            self.unconfirmed.intersection(addresses_of(self._state.ring.topology).values())
        )

    def rows(self) -> list[Row]:
        """What has to be stored in one batch with a record."""
        self._has_row |= bool(self.unconfirmed)
        rows = [_row(row_keys.UNCONFIRMED_ROW, self.unconfirmed)] if self._has_row else []
        if self._former_seeds:
            rows.append(_row(row_keys.FORMER_SEEDS_ROW, self._former_seeds))
        return rows

    def upkeep(self) -> list[Effect]:
        """Delete the stored list of unconfirmed addresses once all addresses are confirmed."""
        if self.unconfirmed or not self._has_row:
            return []
        rows = self.rows()
        self._has_row = False
        return [Write(self._state.reader.stage(rows))]

    def _set_unconfirmed(self, unconfirmed: Iterable[str]) -> None:
        """Leave only these addresses unconfirmed, and drop the sightings at all others."""
        self.unconfirmed = {*unconfirmed}
        self.sightings = {at: it for at, it in self.sightings.items() if at in self.unconfirmed}


def _row(key: bytes, addresses: set[str]) -> Row:
    """The row that stores these addresses, or deletes the key if there are none."""
    return key, " ".join(sorted(addresses)).encode() or None


def words_in(reader: Reader, key: bytes) -> list[str]:
    """The words of one of the member's own rows; none if it is absent or damaged."""
    with suppress(StorageError):
        return (reader.newest(key) or b"").decode(errors="replace").split()
    return []
