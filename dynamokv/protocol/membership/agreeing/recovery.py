"""Recovery: removes members that are permanently lost, also if they were a majority of the voters.

Normally, a few members, the *voters*, agree on each removal by choosing a new ring record. If most
voters are lost, they can never choose a record again, and the ring could not replace its lost
copies. So a recovery takes one of two ways, depending on how many voters are left.

While a majority of the voters is left, they choose the record as usual (``VotedRecovery``). Nothing
is forced then, because a forced record could override one that they choose at the same moment. The
request is retried at the current leader until the topology has the change.

Without a majority, recovery is forced (``Recovery``): the remaining members continue from the
newest record that any of them has, in an epoch above all that a lost member may know::

    recover() ──> one member ── RecoverRequest ──> each remaining member
                             <── RecoverState ───  its record, and the one that it has accepted
                  that member adopts the forced record, and announces it

Every call enters at ``Recovery.begin``. After a forced recovery, the call goes on to
``VotedRecovery`` too. That class finds the change in the record already, and only waits until the
remaining owners have compared their copies. A call ends as ``done`` if it has succeeded, as
``refused`` if nothing has changed, or as ``undecided`` if the change may still come. A member that
does not lead *forwards* its call to the leader.

A member *in memory* has no data directory. A partition is *at risk* if its remaining owners may
lack an acknowledged write.

Rules:
    - In a forced recovery, every remaining member has to answer. A silent member may know a newer
      record, and may vote for another one.
    - A record that any member has accepted may have been chosen, so it counts as the newest.
    - A partition with N owners and a write quorum of W needs N - W + 1 remaining owners, so that
      one of them has each acknowledged write. With fewer, acknowledged writes may be lost, and the
      caller has to accept that. The remaining owners then continue alone, and a partition without
      any owner starts again empty. Otherwise requests and moves would wait for the lost owners
      forever.
    - The remaining owners compare their copies before they serve
      (``repair/recovery/survivors.py``), so all of them have to be up. The call ends when this
      member has made its comparisons.
    - A call is refused only if no proposal with its change can still be chosen. Otherwise it ends
      as undecided.
    - The first member that is up forces a recovery by itself if most voters were in memory and have
      exited (``departures``): they cannot return with their votes or their data. Silence is not
      enough, because the voters may be running behind a network cut. If the voters are only silent,
      the member waits, and logs a warning.
    - A removed member that returns finds the higher epoch, and stops.
"""

from __future__ import annotations

from collections.abc import Callable, Set
from dataclasses import replace
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import recover_advice
from dynamokv.protocol.base.effects import Effect, Origin, Report, Send
from dynamokv.protocol.base.rpc import ANY_LEADER, Rpc, RpcCaller
from dynamokv.protocol.membership.agreeing.changes import Changes, Wanted
from dynamokv.protocol.membership.leaving.lost_owners import (
    lost_members,
    partitions_at_risk,
    recover_command,
    too_few,
    with_what_is_left,
    without_lost_owners,
)
from dynamokv.protocol.membership.replies import done, refused, undecided, unknown_member
from dynamokv.protocol.node_state import NodeState
from dynamokv.protocol.repair.recovery.catching_up import doubt_status
from dynamokv.ring.record import RECOVERY_BITS, MemberState, RingRecord, addresses_of, named
from dynamokv.ring.record_codec import decode, encode
from dynamokv.ring.record_plan import eligible_voters
from dynamokv.types import NodeId
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import codec
from dynamokv.wire import messages as m

SUPERSEDED: Final = "this recovery was superseded by another recovery call"

CHOICE_SECONDS: Final = 10.0
"""How long a call waits for the voters. A voter that has to take over as the leader does so within
a few seconds.
"""


class _WaitingCall(NamedTuple):
    """A call that waits for the record.

    Attributes:
        request: what the leader is asked.
        lost: the members to give up.
        until: when the call ends without a record.
        was_asked: a leader may have proposed the record. That holds for every forwarded call,
            because an earlier leader may have received the call.
    """

    request: m.ManageRequest
    lost: frozenset[NodeId]
    until: float
    was_asked: bool


class VotedRecovery:
    """The calls of one node that wait for the voters, and then for the survivors' comparisons."""

    def __init__(self, state: NodeState, changes: Changes) -> None:
        self.state = state
        self._changes = changes
        self._calls: dict[Origin, _WaitingCall] = {}
        self._requests = RpcCaller(state.calls, self._on_answer)

    def begin(self, origin: Origin, lost: frozenset[NodeId], *, accept_loss: bool) -> list[Effect]:
        """Give these members up, unless the record shows that already."""
        state = self.state
        now = state.clock.monotonic()
        names = sorted(node_id.hex() for node_id in lost)
        request = m.ManageRequest(
            id=state.new_id(),
            version=0,
            budget_ms=0,
            action=m.Management.RECOVER,
            members=names,
            newcomers=0,
            accept_loss=accept_loss,
        )
        is_forwarded = state.ring.is_member(origin.peer)
        self._calls[origin] = _WaitingCall(request, lost, now + CHOICE_SECONDS, is_forwarded)
        # Register the request for its answers, but drop the effect: ``_pursue`` sends it.
        self._requests.send(origin, ANY_LEADER, request)
        return self._pursue(origin, now)

    def has(self, origin: Origin) -> bool:
        return origin in self._calls

    def tick(self, now: float) -> list[Effect]:
        """End the calls that are done, and repeat the requests of the others."""
        return [effect for origin in [*self._calls] for effect in self._pursue(origin, now)]

    def _pursue(self, origin: Origin, now: float) -> list[Effect]:
        """End a call that has succeeded or run out of time, or else ask the leader again."""
        state = self.state
        call = self._calls[origin]
        leader = state.leader()
        if state.ring.topology is not None and _is_done(state.ring.topology, call.lost):
            # Until its comparisons end, this member is *in doubt*: it may lack acknowledged writes.
            doubt = doubt_status(state)  # None once they have ended
            # Do not wait for owners that cannot be reached, or for an operator.
            is_comparing = doubt and not (doubt["unreachable"] or doubt["unrecoverable"])
            return [] if is_comparing else self._end(origin, [done(origin, {})])
        if not call.was_asked:
            current = state.ring.topology
            if current is None or not current.has_voter_majority(state.peers.up):
                silent = set(state.ring.member_ids) - state.peers.up - call.lost
                refusal = refused(origin, _no_answer(state, silent, call.lost))
                return [] if now < call.until else self._end(origin, refusal)
            self._calls[origin] = call._replace(was_asked=True)
        if now >= call.until:
            text = "the voters have not agreed on the recovery yet"
            return self._end(origin, undecided(origin, text))
        if leader != state.node_id:
            # Members that take each other for the leader must not pass a call back and forth.
            is_forwarded = state.ring.is_member(origin.peer)
            return [] if leader is None or is_forwarded else [Send(leader, call.request)]
        if any(_key(it) in self._changes.wanted for it in self._calls.values()):
            return []  # one recovery at a time: a record may change a partition's owners only once
        # This member leads. The outcome of its own proposal arrives at ``_on_answer``.
        wanted = Wanted(
            steps=(lambda record: self._checked(record, call),),
            done=lambda record: _is_done(record, call.lost),
            origin=Origin(state.node_id, call.request.id),
        )
        self._changes.want(_key(call), wanted)
        return []

    def _checked(self, record: RingRecord, call: _WaitingCall) -> RingRecord:
        """The next record. Raises ``ValueError`` if the call has to be refused."""
        state = self.state
        lost = call.lost | lost_members(record)
        # A member is ``displaced`` if another process answers at its address.
        up = state.member_ids_up() - state.peers.displaced
        if back := call.lost & up:
            raise ValueError(_is_up(state.ring.address_of(min(back))))
        at_risk = partitions_at_risk(record, without=lost)
        if at_risk and not call.request.accept_loss:
            raise ValueError(too_few(at_risk))
        after = _record_without(record, call.lost)
        if silent := {owner for p in at_risk for owner in after.owners[p]} - up:
            raise ValueError(_no_answer(state, silent, call.lost))
        return after

    def _on_answer(self, asked: Rpc[Origin], message: Any) -> list[Effect]:
        state = self.state
        ring = state.ring
        origin = asked.subject
        if ring.topology is not None and _is_done(ring.topology, self._calls[origin].lost):
            return self._pursue(origin, state.clock.monotonic())
        # The refusal of ``_checked`` comes as a ``JoinAnswer`` if this member leads, and as
        # ``Failed`` from another leader.
        is_refusal = type(message) is m.JoinAnswer or (
            type(message) is m.Failed and message.code == m.FailedCode.USAGE
        )
        # The recovery that supersedes this call may give up the same members, so the call goes on.
        if is_refusal and m.Cause.SUPERSEDED not in message.cause:
            return self._end(origin, refused(origin, message.detail))
        return []

    def _end(self, origin: Origin, effects: list[Effect]) -> list[Effect]:
        call = self._calls.pop(origin)
        self._requests.cancel(origin)
        self._changes.wanted.pop(_key(call), None)
        return effects


def _key(call: _WaitingCall) -> bytes:
    """The name of a call's change in ``Changes.wanted``."""
    return b"recovery %d" % call.request.id


def _is_up(name: str) -> str:
    return (
        f"member {name!r} is up, and needs no recovery: call leave() on it to take it out of the "
        "ring"
    )


def _no_answer(state: NodeState, silent: Set[NodeId], lost: Set[NodeId]) -> str:
    ring = state.ring
    names = ", ".join(sorted(map(ring.address_of, silent)))
    missing = silent | (lost & set(ring.member_ids))
    command = recover_command(state.contact, map(ring.address_of, missing))
    return (
        f"the recovery got no answer from {names}: start each of these members, which may have "
        f"the only copy of a write. If they are lost too, run {command}"
    )


def _is_done(record: RingRecord, lost: frozenset[NodeId]) -> bool:
    """Whether the record has given these members up, and no partition still depends on them."""
    staying = addresses_of(record)  # of the members that are not lost
    return lost.isdisjoint(staying) and not partitions_at_risk(record, without=lost_members(record))


def _record_without(record: RingRecord, lost: frozenset[NodeId]) -> RingRecord:
    """The next record, without these members. A partition that is at risk goes on with its
    remaining owners.
    """
    after = record.with_voters(set(eligible_voters(record)) - lost)
    members = [
        replace(member, state=MemberState.LOST) if member.node_id in lost else member
        for member in after.members
    ]
    # ``with_voters`` has raised the epoch, and ``with_what_is_left`` does so again. Undo the first
    # raise.
    after = replace(after, epoch=record.epoch, members=tuple(members))
    return with_what_is_left(after, partitions_at_risk(after, without=lost_members(after)))


class _Attempt(NamedTuple):
    """A forced recovery in progress.

    Attributes:
        origins: the calls that wait for it; none if this member has begun it by itself.
        records: by member that has answered, the newest record that it knows or has accepted.
        until: when it fails for lack of answers.
    """

    id: int
    origins: list[Origin]
    lost: frozenset[NodeId]
    accept_loss: bool
    records: dict[NodeId, RingRecord]
    until: float


class Recovery:
    """Receives all calls for a recovery at one node, and forces the recoveries that the voters
    cannot choose.

    Args:
        adopt: adopts an encoded record, and announces it.

    Attributes:
        due: when ``tick`` has something to do, in the clock's monotonic seconds.
    """

    def __init__(
        self, state: NodeState, changes: Changes, adopt: Callable[[list[Any]], list[Effect]]
    ) -> None:
        self.state = state
        self.due = 0.0
        self._ballots = changes.ballots
        self._adopt = adopt
        self._departures = changes.departures
        self._voted = VotedRecovery(state, changes)
        self._attempt: _Attempt | None = None
        self._majority_at = state.clock.monotonic()  # when most voters were last up
        self._warned = False

    def begin(self, origin: Origin, request: m.ManageRequest) -> list[Effect]:
        """The application gives these members up, by address or by the start of their ids."""
        state = self.state
        topology = state.ring.record
        if self._voted.has(origin):
            return []  # a member repeats its request until it has the record
        to_give_up = lost_members(topology)
        up = state.member_ids_up() - state.peers.displaced
        # The addresses of lost members, at which new members may be running by now.
        taken_over = {member.address for member in topology.members if member.node_id in to_give_up}
        # A forwarded call is never refused here, because an earlier leader may have proposed its
        # change. Only ``Changes`` refuses it, once no such proposal can be chosen.
        is_forwarded = state.ring.is_member(origin.peer)
        for name in request.members:
            member = named(topology, name, lost=True)
            if member is None:
                if is_forwarded:
                    continue  # its sender has checked the name, so the member is gone already
                return unknown_member(origin, name)
            if member.node_id in up and member.address in taken_over:
                continue  # the lost member is meant, and not its successor at that address
            if member.node_id in up and not is_forwarded:
                return refused(origin, _is_up(name))
            to_give_up.add(member.node_id)
        lost = frozenset(to_give_up)
        remaining = topology.region_of.keys() - lost  # every member is a key of ``region_of``
        if is_forwarded or topology.has_voter_majority(remaining):
            return self._voted.begin(origin, lost, accept_loss=request.accept_loss)
        return self._ask([origin], lost, accept_loss=request.accept_loss)

    def tick(self, now: float) -> list[Effect]:
        """Go on with the waiting calls, and end those that take too long. Force a recovery if most
        voters were in memory and have exited.
        """
        if now < self.due:
            return []
        self.due = self.state.deadlines.next_upkeep(now)
        return self._voted.tick(now) + self._tend(now)

    def _tend(self, now: float) -> list[Effect]:
        """End an attempt that is overdue, or begin one if most voters are known to have exited."""
        attempt = self._attempt
        state = self.state
        if attempt is not None:
            if now < attempt.until:
                return []
            silent = self._asked(attempt.lost) - attempt.records.keys()
            return self._end(attempt, _no_answer(state, silent, attempt.lost))
        topology = state.ring.topology
        if topology is None or topology.has_voter_majority(state.peers.up):
            self._majority_at = now
            self._warned = False
            return []
        waited = now - self._majority_at >= limits.REMOVE_SECONDS
        effects = self._warn(topology) if waited and not self._warned else []
        # Members in memory that have probably exited are given up only after a wait, and if no
        # write is lost with them. Otherwise their exit has to be confirmed.
        ended = self._departures.ended()
        if not waited or partitions_at_risk(topology, without=ended | lost_members(topology)):
            ended = self._departures.confirmed()
        first = state.leader() or min(state.member_ids_up())
        # Only one member acts, and only if those that have ended are a majority of the voters.
        if first != state.node_id or not topology.has_voter_majority(ended):
            return effects
        recovery = self._ask([], frozenset(ended), accept_loss=True)
        # With no other member to ask, the attempt ends at once. The warning is then left out.
        has_ended = self._attempt is None
        return recovery if has_ended else effects + recovery

    def _warn(self, topology: RingRecord) -> list[Effect]:
        """Say once why voters in memory are not replaced."""
        self._warned = True
        voters_down = {*topology.voters} - self.state.peers.up
        down = [it for it in topology.members if it.node_id in voters_down]
        if all(member.durable for member in down):
            return []
        text = (
            f"the ring waits for a majority of its voters: {', '.join(it.address for it in down)} "
            "cannot be reached, and may only be cut off; if these processes have exited, restart "
            f"them at their addresses; {recover_advice(self.state.contact)}"
        )
        return [Report("ring", "WARNING", text)]

    def on_request(self, peer: bytes, message: m.RecoverRequest) -> list[Effect]:
        """Answer with this node's ring record, and with any next record that it has accepted."""
        topology = self.state.ring.topology
        votes = self._ballots.acceptor.state
        if topology is None or not self.state.ring.is_member(peer):
            return []
        return [Send(peer, m.RecoverState(message.id, encode(topology), votes.value))]

    def on_state(self, peer: bytes, message: m.RecoverState) -> list[Effect]:
        """Another member has answered. After the last one, continue with the newest record."""
        attempt = self._attempt
        if attempt is None or message.id != attempt.id:
            return []
        try:
            attempt.records[NodeId(peer)] = _newest(message.topology, message.accepted)
        except ValueError:
            self.state.counters["poison_records"] += 1
            return []
        # An attempt without callers was begun by this member itself, on the basis of its record.
        if not attempt.origins and decode(message.topology).epoch > self.state.ring.epoch:
            # A newer record may have other voters, of which most are alive.
            self._attempt = None
            return self._adopt(message.topology)
        if self._asked(attempt.lost) - attempt.records.keys():
            return []
        return self._recover(attempt)

    def _ask(
        self, origins: list[Origin], lost: frozenset[NodeId], *, accept_loss: bool
    ) -> list[Effect]:
        """Begin a forced recovery, or let the calls join an equal one that is under way."""
        state = self.state
        topology = state.ring.record
        running = self._attempt
        if running is not None and (running.lost, running.accept_loss) == (lost, accept_loss):
            running.origins.extend(origins)
            return []
        votes = self._ballots.acceptor.state
        mine = _newest(encode(topology), votes.value)
        until = state.clock.monotonic() + limits.FOUND_GRACE_SECONDS
        effects = self._end(self._attempt, SUPERSEDED, m.Cause.SUPERSEDED) if self._attempt else []
        self._attempt = attempt = _Attempt(
            id=state.new_id(),
            origins=origins,
            lost=lost,
            accept_loss=accept_loss,
            records={state.node_id: mine},
            until=until,
        )
        others = self._asked(lost) - {state.node_id}
        if not others:
            return effects + self._recover(attempt)
        return effects + [Send(peer, m.RecoverRequest(attempt.id)) for peer in sorted(others)]

    def _asked(self, lost: frozenset[NodeId]) -> set[NodeId]:
        """The members that have to answer in a forced recovery: all that remain."""
        return set(self.state.ring.member_ids) - lost

    def _recover(self, attempt: _Attempt) -> list[Effect]:
        """All have answered: force a record that follows the newest one."""
        newest = max(attempt.records.values(), key=lambda record: record.epoch)
        at_risk = partitions_at_risk(newest, without=attempt.lost | lost_members(newest))
        if at_risk and not attempt.accept_loss:
            return self._end(attempt, too_few(at_risk))
        able = set(eligible_voters(newest)) - attempt.lost
        if not able:
            text = "cannot recover the ring, because no remaining member can vote: found a new ring"
            return self._end(attempt, text)
        self._attempt = None
        self.state.counters["recoveries"] += 1
        # Random bits in the epoch keep two recoveries apart, on two sides of a network cut.
        bits = int.from_bytes(self.state.rng.randbytes(4)) >> (32 - RECOVERY_BITS)
        known = [node_id for node_id in attempt.lost if newest.member(node_id) is not None]
        # ``recovered`` marks the ``known`` members as lost, picks voters among the ``able`` ones,
        # and gives every partition a new version.
        record = without_lost_owners(newest.recovered(bits, able, known), at_risk)
        effects = self._adopt(encode(record))
        for origin in dict.fromkeys(attempt.origins):
            effects += self._voted.begin(origin, attempt.lost, accept_loss=attempt.accept_loss)
        return effects

    def _end(self, attempt: _Attempt, text: str, cause: m.Cause = m.NO_CAUSE) -> list[Effect]:
        self._attempt = None
        return [effect for origin in attempt.origins for effect in refused(origin, text, cause)]


def _newest(fields: object, accepted: bytes) -> RingRecord:
    """The record that a member has accepted, if it is newer than the one that it knows."""
    record = decode(fields)
    if not accepted:
        return record
    other = decode(codec.decode(accepted))
    return other if other.epoch > record.epoch else record
