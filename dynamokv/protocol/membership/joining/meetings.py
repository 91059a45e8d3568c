"""Split-brain detection: a member keeps asking which processes run where its ring should be.

A deployment can end up with two rings: an empty host founds one while the first ring is out of
reach, or somebody starts a copy of a data directory. Both sides then accept writes, and can never
merge. The failure detector does not notice that, because it probes only the members of its own
record. So this module looks for a second *history*: another ring with the same cluster name, or a
copy of a member.

In a *meeting*, two processes exchange an ``Introduction``, the facts about each one's ring. In the
code, ``me`` is the introduction of this process, and ``other`` the one that it has received. A
*fellow* is another member of this history, and a *rival* a process of another history. ``meet``
(``verdicts.py``) says what to do::

    SAME, IGNORE   nothing
    TELL           go on: the other has an older record, no ring, or is a weaker rival
    LEARN          fetch the other's newer record
    STOP           this member is *outranked*: serve nothing while the rival is there
    FOLLOW         the same, and then *give way*: set the store aside, and join the rival's ring

``Lifecycle`` calls ``tick`` about once a second. A member asks at four kinds of address: its seeds,
the address of any peer at which another process answers, its own old address, and any other address
at which a peer's record has this member. When a link comes up, it sends ``_HELLO``. The answer
arrives in ``on_introduction``, and ``_judge`` acts on the most severe verdict among all processes
that the member has met. The process that is asked judges too, so it is enough if one side knows the
other. A starting member does not serve while it ``is_waiting``.

An introduction is a ``QUESTION``, which wants one back, an ``ANSWER``, or a ``RELAY``, by which a
fellow passes on the introduction of a rival. It travels in ``AskAnyRing``, an effect that sends a
frame which a process of another ring accepts too.

Rules:
    - A member that restarts asks before it serves. It waits for addresses that are slow to answer
      (``seeds.py``). An address at which nobody listens delays it only for a moment, and is asked
      whenever a process appears there.
    - A directory that starts at a new address may be a copy. The addresses in it are *unconfirmed*
      until its seeds lead there (``remembered.py``). They are asked anonymously, and no verdict
      applies to them. If the member's own ring answers at one of them (a *sighting*), the member
      does not have its new address recorded.
    - A member that is outranked stops serving at once, and tells its fellows of the rival. They may
      not reach the rival themselves.
    - An outranked member waits a moment before it gives way, because a fellow may know better, and
      object. For example, the fellow may hold the only write that the ring has. Or this member may
      still be starting, while the rest of its ring serves.
    - A rival that falls silent still counts as present for some seconds. Its web server may only be
      replacing the worker process.
    - Ports of one machine are reused by unrelated rings with the default name. So another ring
      counts as a rival only if it answers at a seed, or if this member has no configured address,
      which suggests that all hosts have the same settings.

A fellow objects by answering that it still serves, or that it holds writes although the ring seemed
to have none. That answer changes the facts in ``me``, and so changes the verdict.
"""

from __future__ import annotations

from collections.abc import Callable
from math import inf
from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Send
from dynamokv.protocol.membership.joining import seeds
from dynamokv.protocol.membership.joining.profile import Profile
from dynamokv.protocol.membership.joining.record_check import RecordCheck
from dynamokv.protocol.membership.joining.remembered import RememberedAddresses
from dynamokv.protocol.membership.joining.verdicts import (
    FOLLOW,
    IGNORE,
    LEARN,
    STOP,
    TELL,
    is_fellow,
    is_rival,
    meet,
)
from dynamokv.protocol.membership.replies import already_running
from dynamokv.ring.record import addresses_of
from dynamokv.ring.ring_id import founded_ms
from dynamokv.util.classes import NamedTuple
from dynamokv.wire import messages as m
from dynamokv.wire.messages import introductions as wire

OBJECTION_SECONDS: Final = 1.0
"""How long a member is outranked before it gives way. Its fellows answer within milliseconds."""

REFUSAL_SECONDS: Final = 3.0
"""How long a starting member is outranked before its start fails.

Meanwhile the rival may begin to serve, so that this member can join the rival's ring.
"""

LAPSE_SECONDS: Final = 5.0
"""How long an introduction stays valid if it is not repeated."""

ALONE_SECONDS: Final = 0.1
"""How long a member without seeds or fellows waits for an answer from its old address."""

_HELLO: Final = m.Identify(wire.ASKS_INTRODUCTION)


class _Heard(NamedTuple):
    """An introduction that has not come on one of the open links, and until when it counts."""

    introduction: wire.Introduction
    until: float


class Meetings:
    """The meetings of one member. A *link* is the name of a connection that is opened for them.

    Args:
        profile: makes this member's introduction, as a cheap ``sketch`` or in ``full``.
        remembered: tracks which addresses from the directory are still unconfirmed.
        check: finds out whether the peers' records have this member elsewhere. It is then
            *superseded* by a copy.
        topology_for: the ring's record, as it may be sent on a link.
        give_way: ends this member. Its arguments are the addresses at which to join, and the
            reason.

    Attributes:
        asked: the addresses that are asked, by their links.
        split: describes a rival, and what to do; empty if none is known.
    """

    def __init__(
        self,
        profile: Profile,
        remembered: RememberedAddresses,
        check: RecordCheck,
        topology_for: Callable[[bytes], list[Any]],
        give_way: Callable[[list[str], str], list[Effect]],
    ) -> None:
        self.split = ""
        self._state = profile.state
        self._profile = profile
        self._remembered = remembered
        self._check = check
        self._topology_for = topology_for
        self._give_way = give_way
        self.asked: dict[bytes, str] = {}
        # For each link that is up, the last answer on it, or None if there has been no answer yet.
        self._answers: dict[bytes, wire.Introduction | None] = {}
        self._heard: dict[str, _Heard] = {}  # by the address of the process
        self._old_address = ""  # where the record has this member, if it runs elsewhere now
        # Waits for answers count from here. They begin anew when another old address is found.
        self._began = self._state.clock.monotonic()
        self._outranked_at = inf  # since when a stronger rival is known

    @property
    def is_waiting(self) -> bool:
        """Whether an answer may be on its way that would keep this member from serving."""
        state = self._state
        answers = self._answers
        me = self._profile.sketch()
        old_link = _link(self._old_address)
        # A process at the old address may be the original, so its answer is awaited without a time
        # limit.
        awaits_original = old_link in answers and answers[old_link] is None
        if state.health.refusal or awaits_original or self.why_behind():
            return True
        # An answer with a newer record does not count until this member has that record too.
        known = {link: it for link, it in answers.items() if it and meet(me, it) != LEARN}
        # A fellow that serves has been looking for rivals all the time. So only the answer from the
        # own old address is still awaited.
        if any(is_fellow(me, it) and it.reach == wire.Reach.SERVING for it in known.values()):
            return bool(self._old_address) and self._expects({old_link} - {*known})
        return self._check.expects_answers or self._expects(self.asked.keys() - known.keys())

    def why_behind(self) -> str:
        """Why this member waits for a newer record; empty if it does not. That record may name the
        address to which the original has moved."""
        me = self._profile.sketch()
        answers = self._answers.items()
        ahead = [self.asked[link] for link, it in answers if it and meet(me, it) is LEARN]
        ahead += map(self._state.ring.address_of, self._check.ahead())  # by their greetings
        if not (ahead := self._remembered.usable(ahead)):  # without unconfirmed addresses
            return ""
        return (
            f"the member at {min(ahead)} has a newer record of the ring, but does not send it "
            "here: if this directory is a copy, its original runs, so stop one of them; if that "
            "member has left, start the others, or stop it"
        )

    @property
    def may_be_copy(self) -> bool:
        """Whether this member's directory may be a copy.

        If so, its ring record could lead a client or a newcomer to the original ring.
        """
        remembered = self._remembered
        return bool(remembered.sightings or (remembered.unconfirmed and self.is_waiting))

    def _expects(self, links: set[bytes]) -> bool:
        """Whether answers on these links may still come."""
        # The usual wait, for addresses at which nobody listens, is a second.
        state = self._state
        seconds = limits.FOUND_GRACE_SECONDS
        if len(state.ring.member_ids) == 1 and self._old_address in seeds.addresses(state).values():
            seconds = seeds.RECYCLE_SECONDS  # the original is listed, so it may be back in a moment
        elif not links.isdisjoint(self._answers):  # a link is up, so some process is there
            seconds = limits.OLD_PLACE_SECONDS
        elif len(state.ring.member_ids) == 1 and not state.seeds:
            seconds = ALONE_SECONDS
        if seeds.in_progress(state, links):  # some are up, or still connecting
            # A restart needs neither DNS nor seeds, so this wait must not use up a short timeout.
            seconds = max(seconds, min(seeds.SLOW_SECONDS, state.settings.join_timeout / 2))
        return bool(links) and state.clock.monotonic() < self._began + seconds

    def _is_done_asking(self, link: bytes) -> bool:
        """Whether the process at this link has answered, or there is none."""
        return bool(self._answers[link]) if link in self._answers else not self._expects({link})

    def why_gone(self) -> str:
        """A warning if no seed is a member that is up, so that a new host would find no ring."""
        state = self._state
        members = addresses_of(state.ring.topology)
        up = {at for peer, at in members.items() if peer in state.peers.up}
        up |= {self.asked[at] for at, it in self._answers.items() if it and it.member in members}
        if not state.seeds or not members or any(map(up.intersection, state.seeds.values())):
            return ""
        return (
            f"no member answers at any of the seeds {', '.join(state.seeds)}, so a new host cannot "
            "join: name current hosts in seeds, or one DNS name for all"
        )

    def fellows(self) -> list[bytes]:
        """The links on which other members of this ring have answered."""
        me = self._profile.sketch()
        met = {link: it for link, it in self._answers.items() if it and is_fellow(me, it)}
        return [link for link, it in met.items() if not self._is_unconfirmed(link, it)]

    # --- asking -----------------------------------------------------------------------------------

    def tick(self, now: float, *, is_starting: bool) -> list[Effect]:
        """Connect to the addresses that are to be asked now, and repeat the open questions."""
        state = self._state
        members = addresses_of(state.ring.topology)
        recorded = members[state.node_id]
        old_address = "" if recorded == state.settings.address else recorded
        if old_address and old_address != self._old_address:
            self._began = now
        self._old_address = old_address
        wanted = {*seeds.addresses(state).values()}
        # A remembered address is confirmed if a seed leads to it. The absence of the original at
        # this member's old address may confirm remembered addresses too.
        self._remembered.on_seeds(wanted)
        self._remembered.forget_former()  # unconfirmed addresses that the record no longer has
        if old_address and self._is_done_asking(_link(old_address)):
            self._remembered.on_original_absent(old_address)
        if is_starting:
            wanted |= self._remembered.stand_ins  # former peers that take the place of seeds
        else:
            # The usual links to members tell when another process takes their addresses.
            wanted -= {*members.values()}
        # Also ask where another process has answered in place of a member.
        wanted |= {old_address, *(members[peer] for peer in state.peers.displaced & members.keys())}
        wanted |= {*self._remembered.unconfirmed, self._follow_copy()}
        wanted -= {"", state.settings.address}
        asked_before = self.asked
        self.asked = {_link(at): at for at in sorted(wanted)}
        self._answers = {link: it for link, it in self._answers.items() if link in self.asked}
        self._heard = {at: heard for at, heard in self._heard.items() if now < heard.until}
        return [
            *(e.Disconnect(link) for link in asked_before if link not in self.asked),
            *(e.Connect(link, at) for link, at in self.asked.items() if link not in asked_before),
            *self._check.tick(now, is_starting=is_starting),
            *self._judge(repeats=True),
        ]

    def _follow_copy(self) -> str:
        """The address at which a copy of this member may run; empty if there is none.

        If the copy has answered there, this member keeps asking that address for longer. So the two
        stay in touch even if the peer that named the address goes away.
        """
        address = self._check.address_of_copy()
        if (other := self._answers.get(_link(address))) and other.member == self._state.node_id:
            self._check.on_copy_met()
        return address

    def close(self) -> list[Effect]:
        """This process is no member any more."""
        links = self.asked
        self.asked = {}
        self._answers = {}
        self._heard = {}
        self.split = ""
        return [*map(e.Disconnect, links)]

    def on_link_up(self, link: bytes) -> list[Effect]:
        if link not in self.asked:
            return []
        self._answers[link] = None
        return [self._hello(link)]

    def _hello(self, link: bytes) -> Effect:
        is_unconfirmed = self.asked[link] in self._remembered.unconfirmed
        return e.AskAnonymously(link, _HELLO) if is_unconfirmed else Send(link, _HELLO)

    def on_peer_down(self, link: bytes) -> None:
        if other := self._answers.pop(link, None):
            until = self._state.clock.monotonic() + LAPSE_SECONDS
            self._heard[other.address] = _Heard(other, until)

    def on_other_ring(self, link: bytes, message: m.WrongCluster) -> list[Effect]:
        """A process of another ring has refused the question. If it is a rival, it is asked again
        in a frame without a ring tag."""
        state = self._state
        address = self.asked[link]
        # ``finds_address``: no address is configured, so all hosts may have the same settings.
        may_be_rival = state.settings.finds_address or address in seeds.addresses(state).values()
        # An empty cluster name makes ``meet`` ignore the process, as one of another deployment.
        other = self._profile.of_other_ring(address, message.cluster if may_be_rival else "")
        text = f"a process of another ring, {message.cluster!r}, answers at {address}"
        return [e.Report("ring", "WARNING", text), *self.on_introduction(link, other)]

    def on_introduction(self, peer: bytes, other: wire.Introduction) -> list[Effect]:
        """Note an introduction, which a fellow may have relayed for a rival. Act on the verdict."""
        state = self._state
        me = self._profile.sketch()
        # The process's address may now become confirmed, in one of three ways: by what the process
        # has answered there, because a seed has led to the process, or because the process has
        # called this member.
        if self.asked.get(peer) in self._remembered.unconfirmed:
            self._remembered.on_answer(self.asked[peer], me, other)
        elif peer in self.asked:
            self._remembered.on_seeds([other.address])
        elif other.intent != wire.Intent.RELAY:
            self._remembered.on_caller(other.address)
        if peer in self.asked:
            self._answers[peer] = other
            self._heard.pop(other.address, None)
        else:
            self._heard[other.address] = _Heard(other, state.clock.monotonic() + LAPSE_SECONDS)
        if self._is_unconfirmed(peer, other):
            return self._judge(repeats=False)
        if is_fellow(me, other):
            # If the fellow's store has writes, this member's ring has writes to lose too.
            self._profile.share(other)
        verdict = meet(me, other)
        effects = list[Effect]()
        invites = state.settings.finds_address and not self.may_be_copy
        if verdict is LEARN:
            effects.append(Send(peer, state.features.topology_request))
        # A process without a ring is sent the topology only if all hosts may have the same
        # settings. That process may then be the only seed, and know no other address to ask.
        elif verdict is TELL and (is_fellow(me, other) if other.ring else invites):
            effects.append(Send(peer, m.TopologyReply(id=0, topology=self._topology_for(peer))))
        return effects + self._judge(repeats=False)

    def is_closed(self, link: bytes) -> bool:
        """Whether this link was opened for a meeting, and has been closed since.

        A late answer on such a link must not be taken for a call from the other process.
        """
        return link.startswith(_link("")) and link not in self.asked

    def _is_unconfirmed(self, link: bytes, other: wire.Introduction) -> bool:
        return self.asked.get(link, other.address) in self._remembered.unconfirmed

    # --- judging ----------------------------------------------------------------------------------

    def _judge(self, *, repeats: bool) -> list[Effect]:
        """Stop, go on or give way, by the worst verdict. Ask the other processes again if the
        verdict has changed, or in any case with ``repeats``. ``health_log`` logs a split that
        lasts."""
        state = self._state
        me = self._profile.sketch()
        now = state.clock.monotonic()
        met = {other.address: other for other in self._answers.values() if other}
        met |= {address: heard.introduction for address, heard in self._heard.items()}
        met = {address: met[address] for address in self._remembered.usable(met)}
        # This member's ring answers at an unconfirmed address, and this member does not run at the
        # address that its ring record has for it. So its directory may be a copy.
        if self._remembered.sightings and self._old_address:
            return self._stay_out(now) + (self._ask_again(None) if repeats else [])
        rivals = [other for other in met.values() if is_rival(me, other)]
        if rivals:
            me = self._profile.full(other for other in met.values() if is_fellow(me, other))
        verdicts = {meet(me, other): other for other in rivals}
        stronger = verdicts.get(FOLLOW) or verdicts.get(STOP)
        rival = stronger or verdicts.get(TELL)
        split_before = self.split
        sighted = _not_led_to(min(self._remembered.sightings)) if self._remembered.sightings else ""
        split = described(me, rival, is_stronger=bool(stronger)) if rival else sighted
        refusal = split if stronger else self._check.why_superseded()
        self.split = refusal or split
        state.health.on_refusal(refusal)  # it serves nothing while this text is not empty
        self._outranked_at = min(self._outranked_at, now) if stronger else inf
        outranked_seconds = now - self._outranked_at
        if stronger and FOLLOW in verdicts and outranked_seconds >= OBJECTION_SECONDS:
            why = self.split.partition(": ")[0]  # without the advice
            return self._give_way([stronger.address], why)
        # This member cannot give way, and has never been ready in this run: its start fails.
        if stronger and not self._profile.has_served and outranked_seconds >= REFUSAL_SECONDS:
            reason = m.JoinReason.DUPLICATE if stronger.ring == me.ring else m.JoinReason.MISMATCH
            return [e.JoinFailed(reason, self.split)]
        if outranked_seconds == 0:  # it has been outranked just now
            # Calls wait for the outcome, as they do for owners that restart.
            state.peers.changed_at.update(dict.fromkeys(state.ring.member_ids, now))
        return self._ask_again(stronger) if repeats or self.split != split_before else []

    def _stay_out(self, now: float) -> list[Effect]:
        """Serve nothing, because this member's ring runs where its seeds do not lead. The seeds may
        yet lead there. The refusal is final only if the original of this directory has answered."""
        state = self._state
        sightings = self._remembered.sightings
        original = next((at for at, it in sightings.items() if it.member == state.node_id), "")
        text = already_running(original, state.node_id) if original else _not_led_to(min(sightings))
        self.split = text
        state.health.on_refusal(text)
        silent = {link for link in self.asked if not self._answers.get(link)}
        is_final = original and now >= self._began + REFUSAL_SECONDS and not self._expects(silent)
        return [e.JoinFailed(m.JoinReason.DUPLICATE, text)] if is_final else []

    def _ask_again(self, stronger: wire.Introduction | None) -> list[Effect]:
        """Repeat the questions whose answers may change. Tell the fellows of a ``stronger``
        rival."""
        state = self._state
        me = self._profile.sketch()
        effects = list[Effect]()
        # A superseded member tells its peers nothing. They rely on the copy that has taken its
        # place, and this member's record could oust that copy.
        warns = stronger and not self._check.why_superseded()
        told: list[bytes] = [*sorted(state.member_ids_up() - {state.node_id})] if warns else []
        # An introduction that a fellow has relayed is not relayed again.
        if stronger and stronger.intent != wire.Intent.RELAY:
            relay = stronger._replace(intent=wire.Intent.RELAY.value)
            effects += [e.AskAnyRing(peer, relay) for peer in told]
        for link, other in self._answers.items():
            if self.asked[link] in self._remembered.unconfirmed:
                effects.append(self._hello(link))
                continue
            # Two kinds of process are not asked again: an ignored process, whose verdict cannot
            # change, and a fellow that has no newer record.
            if other and (
                meet(me, other) is IGNORE or (is_fellow(me, other) and other.epoch <= me.epoch)
            ):
                continue  # any other verdict may change: a process without a ring may found one
            # Send a full introduction, so that the other side can judge too. A request for the
            # other side's record would not be enough: if this member is a copy, the answer would be
            # sent to the original. An introduction without a start time was not received, but made
            # up by ``of_other_ring``. Such a process only gets ``_HELLO`` again.
            if other and other.started_ms:
                told.append(link)
            else:
                effects.append(Send(link, _HELLO))
        # A full introduction is costly. If nobody is told, ``me`` only takes its place, unsent.
        question = self._profile.full()._replace(intent=wire.Intent.QUESTION.value) if told else me
        return effects + [e.AskAnyRing(peer, question) for peer in told]


def _link(address: str) -> bytes:
    """The name of the link to an address. It begins with "seed" even if the address is no seed."""
    return b"seed " + address.encode()


def _not_led_to(address: str) -> str:
    """Says that this directory's ring runs at an address to which the seeds do not lead."""
    return (
        f"the ring of this data directory runs at {address}, but the seeds do not lead there: if "
        "this member has moved, add that address to its seeds, or start it at its old address; if "
        "the directory is a copy, give all copies a new secret, so that they run apart"
    )


def described(me: wire.Introduction, rival: wire.Introduction, *, is_stronger: bool) -> str:
    """Names a rival, and what the operator should do."""
    if not is_stronger:
        # ``reach`` is 0 if only a minority of this ring is there. ``stake`` is what a ring would
        # lose by giving way.
        cure = "keep this one" if me.reach else "start the other members of this one"
        if rival.stake == wire.Stake.WRITES and founded_ms(rival.ring) < founded_ms(me.ring):
            cure = "keep its data directory, because that ring is older, and see its status"
        return f"another ring, or a copy of this member, runs at {rival.address}: {cure}"
    if rival.member == me.member:
        return already_running(rival.address, rival.member)
    return (
        f"another ring at {rival.address} serves in place of this one: rings cannot merge, so "
        "correct the seeds, or move this ring's data directories aside, keep them, and restart its "
        "hosts; the command rescue makes a backup of a kept directory"
    )
