"""Fencing by epoch: a member checks its ring record against those of the peers that it remembers,
so that it does not serve beside a copy of its directory that has taken its place.

A peer sends every message for a member to the address that the member has in the peer's ring
record. So a process at an earlier address gets neither answers nor gossip, and would never learn
that it is outdated. But two questions are answered on the connection by which they came. One is the
greeting on a new link, whose answer names the peer's epoch, the number of its ring record. The
other is an *anonymous* request for the record, which carries no node id, as if it came from a
client.

For example, the directory of member M is copied from host A to host B. It starts there, and the
ring records the address B. Later the process at A starts again:

1. A greets its peers. One names a higher epoch (``on_identified``), so A asks it anonymously.
2. The record that comes back has M at B (``on_record``). So A is *superseded*: ``why_superseded``
   has a reason, and ``Meetings``, which calls ``tick`` once a second, stops it from serving.
3. ``Meetings`` also connects to ``address_of_copy``, which is B, and calls ``on_copy_met`` at each
   tick while M answers there. In this *meeting*, the two processes exchange the facts about their
   rings, and both find in the table of ``verdicts.py`` which of them goes on.

Rules:
    - A member that restarts waits for each peer's epoch, unless the connection has failed. Once one
      peer has answered, the others get only a moment, so that a frozen host does not delay each
      restart.
    - If a peer has a newer record, the restarting member serves nothing until it has the record
      too.
    - A member that already serves does not stop when a peer names a higher epoch, because members
      are briefly behind at every change of the record. Instead, it asks anonymously for the record
      of a peer that names another epoch, or that is connected but stays silent.
    - A record that has this member at another address supersedes the member, unless that record is
      older than the member's own. The member stays superseded until its own record is newer than
      that record, or has the member at that other address too. A peer sends the member such a
      record only if the peer reaches no other process with the same id. The member may then move
      back (``address_change.py``).
    - A copy of the ring's only voter can record its own address without any peer. It then has the
      highest epoch, while the peers keep the older record, and talk to the original. So an older
      record also supersedes a member if the member is *passed over*: a peer keeps answering the
      member's anonymous questions, but no peer answers the questions that carry its node id. A
      single answer to a question with its node id ends that state. A member counts as passed over
      only after a while, so that a meeting of the two processes can decide first.
"""

from __future__ import annotations

from math import inf
from typing import Final

from dynamokv import limits
from dynamokv.protocol.base.effects import AskAnonymously, Effect, Send
from dynamokv.protocol.membership.failure_detector.reachability import Reachability
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.remembered import RememberedAddresses
from dynamokv.protocol.membership.replies import AS_NEW
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import RingRecord, addresses_of, is_withheld, withheld
from dynamokv.types import NodeId
from dynamokv.wire.messages import Identified, Identify

SILENCE_SECONDS: Final = 2.0
"""How long a connected peer must be silent before it is asked for its ring record.

This is also the pause before the next silent peer is asked. Most silent peers are only busy.
"""

SEARCH_SECONDS: Final = 10.0
"""How long a copy is looked for at an address that only an older record names."""


class RecordCheck:
    """What the peers of one member have said about their records. ``Meetings`` calls ``tick``, and
    stops the member if ``why_superseded`` has a reason.

    Args:
        reach: knows since when each peer is silent.
        remembered: has the ``unconfirmed`` addresses. A directory that starts at a new address may
            be a copy, so it distrusts the addresses in it until its seeds lead there, or the
            process there calls. No peer is awaited at such an address.
    """

    def __init__(self, reach: Reachability, remembered: RememberedAddresses) -> None:
        self._state = reach.state
        self._reach = reach
        self._remembered = remembered
        self._began = self._asked_at = self._state.clock.monotonic()
        # For each peer whose link is up, the epoch that it has named. The peer that will be asked
        # next comes first.
        self._epochs: dict[NodeId, int] = {}
        self._elsewhere = ""  # another address at which a peer's record has this member
        self._elsewhere_epoch = 0  # the epoch of that record
        self._search_ends = -inf  # until when a copy is looked for at that address
        self._unanswered_since = inf  # since when only anonymous questions are answered
        self._is_passed_over = False  # that has lasted long enough to count

    @property
    def _is_answered_under_own_id(self) -> bool:
        """Whether some peer has answered the question for its feature level. A peer sends that
        answer only to the address in its own record."""
        return bool(self._state.features.levels)

    @property
    def expects_answers(self) -> bool:
        """Whether a member that restarts still waits for the answer of a peer."""
        state = self._state
        if self._may_be_passed_over:
            return True
        # Wait 1 s if some peer has named an epoch, and else 10 s, which is enough for a slow
        # connection. ``in_progress`` leaves out the peers whose connection has failed.
        seconds = limits.FOUND_GRACE_SECONDS if any(self._epochs.values()) else seeds.SLOW_SECONDS
        ends = self._began + min(seconds, state.settings.join_timeout / 2)
        return state.clock.monotonic() < ends and bool(seeds.in_progress(state, self._unheard()))

    @property
    def _may_be_passed_over(self) -> bool:
        # Whether it is still undecided if this member is passed over. Deciding takes a second
        # anonymous question, which is sent after ``SILENCE_SECONDS``. The answer is awaited for
        # another ``SILENCE_SECONDS``.
        seconds = self._state.clock.monotonic() - self._unanswered_since
        return 0 <= seconds < 2 * SILENCE_SECONDS and not self._is_answered_under_own_id

    def _unheard(self) -> set[NodeId]:
        """The peers that have yet to name their epoch.

        A peer is left out if its address is unconfirmed, or if another process answers at that
        address (``displaced``).
        """
        state = self._state
        unconfirmed = self._remembered.unconfirmed
        members = addresses_of(state.ring.topology)
        peers = {it for it, at in members.items() if at not in unconfirmed}
        return peers - {state.node_id, *self._epochs, *state.peers.displaced}

    def ahead(self) -> list[NodeId]:
        """The peers that have named a newer record."""
        ring = self._state.ring
        return [it for it, epoch in self._epochs.items() if epoch > ring.epoch]

    def why_superseded(self) -> str:
        """Why the ring counts on another process as this member; empty if it does not."""
        state = self._state
        # The record that has this member elsewhere counts if it is not older than this member's
        # own, or if this member is passed over.
        record_counts = self._is_passed_over or self._elsewhere_epoch >= state.ring.epoch
        if not record_counts or is_own_address(state, self._elsewhere):
            return ""
        where = "another address" if is_withheld(self._elsewhere) else self._elsewhere
        # ``AS_NEW`` is the text that tells the operator how to start again as a new member.
        return (
            f"member {state.node_id.hex()[:8]} has moved to {where}, so this data directory is an "
            f"outdated copy, which cannot serve while its original runs: stop this process, or "
            f"{AS_NEW}"
        )

    def address_of_copy(self) -> str:
        """Where another process may run as this member; empty if there is no address to ask."""
        # While any address is unconfirmed, the address of the copy may belong to the ring that the
        # directory was copied from, and must not be called under this member's id. For the same
        # reason, a peer sends a placeholder for an address that it has not confirmed
        # (``is_withheld``).
        if self._remembered.unconfirmed or is_withheld(self._elsewhere):
            return ""
        is_searching = self._state.clock.monotonic() < self._search_ends
        return self._elsewhere if is_searching or self.why_superseded() else ""

    def on_copy_met(self) -> None:
        """Note that this member has reached its copy.

        From now on, ``verdicts.py`` decides which of the two processes stays, unless this member
        has stopped already. So stop the timer after which this member would count as passed over.
        Also extend the search for the copy, which keeps the link to the copy open.
        """
        self._unanswered_since = inf
        self._search_ends = self._state.clock.monotonic() + SEARCH_SECONDS

    def on_identified(self, peer: NodeId, message: Identified) -> list[Effect]:
        """A process has answered the greeting. With the epoch 0, it has no record."""
        if message.node_id != peer or peer in self._epochs:
            return []
        self._epochs[peer] = message.epoch
        # The peer's older record may have this member elsewhere, so begin to watch whether it
        # answers under this member's id.
        if 0 < message.epoch < self._state.ring.epoch:
            self._unanswered_since = min(self._unanswered_since, self._state.clock.monotonic())
        return [] if message.epoch in (0, self._state.ring.epoch) else [self._ask(peer)]

    def on_record(self, record: RingRecord) -> bool:
        """Note an anonymously fetched record. Returns whether it has news of a copy."""
        state = self._state
        mine = state.ring.topology
        if mine is None or mine.cluster_id != record.cluster_id:
            return False
        address = addresses_of(record).get(state.node_id)
        if address is None or is_own_address(state, address):
            return False
        if self.why_superseded() and record.epoch <= self._elsewhere_epoch:
            return False
        self._elsewhere = address
        self._elsewhere_epoch = record.epoch
        now = state.clock.monotonic()
        self._search_ends = now + SEARCH_SECONDS
        if record.epoch < mine.epoch and not self._is_answered_under_own_id:
            self._unanswered_since = min(self._unanswered_since, now)
            # The threshold is half of the pause between two anonymous questions. So a prompt answer
            # to the first question does not make this member count as passed over, but the answer
            # to the second question does.
            self._is_passed_over |= now >= self._unanswered_since + SILENCE_SECONDS / 2
        return True

    def on_peer_down(self, peer: NodeId) -> None:
        # One timer serves all peers, and this broken link may be why no answer has come under this
        # member's id. So the timer starts anew with the next older record or greeting.
        if self._epochs.pop(peer, None):
            self._unanswered_since = inf

    def tick(self, now: float, *, is_starting: bool) -> list[Effect]:
        """Repeat the open questions, and ask the peers that are silent or ahead, in turn."""
        state = self._state
        ahead = self.ahead()
        silent_before = now - SILENCE_SECONDS
        if self._is_answered_under_own_id:
            self._unanswered_since = inf
            self._is_passed_over = False
        unheard = sorted(self._unheard() & state.peers.linked) if is_starting else []
        # ``Identify`` is the greeting, which ``Identified`` answers. The 0 is its request id.
        effects: list[Effect] = [Send(peer, Identify(0)) for peer in unheard]
        effects += [Send(peer, state.features.topology_request) for peer in ahead[:1]]
        # Repeat the question for the peers' feature levels, which carries this member's id. After
        # one answer, this member is no longer passed over.
        effects += state.features.repeat(self._epochs) if self._is_passed_over else []
        missing = self._reach.missing_since
        if self._may_be_passed_over:
            due = [*self._epochs]
        else:
            due = [
                peer
                for peer in self._epochs
                if peer in ahead or missing.get(peer, now) <= silent_before
            ]
        if due and self._asked_at <= silent_before:
            effects.append(self._ask(due[0]))
        return effects

    def _ask(self, peer: NodeId) -> Effect:
        self._asked_at = self._state.clock.monotonic()
        self._epochs[peer] = self._epochs.pop(peer)  # its next turn comes last
        return AskAnonymously(peer, self._state.features.topology_request)


def is_own_address(state: NodeState, address: str) -> bool:
    """Whether the address is the one at which this process runs, or the one in its ring record.

    The address also matches if it is ``withheld``, which means that it was replaced by a
    placeholder that nobody can call.
    """
    known = state.settings.address, state.ring.address_of(state.node_id)
    return address in (*known, *map(withheld, known))
