"""Which release each machine has, and the operator who changes that during the chaos.

The first ``Plan.earlier_releases`` members begin with ``Plan.release``. ``Plan.upgrade`` says what
becomes of them:

- "at restarts": a member that a fault has ended mostly comes back with the present release.
- "rolling": the operator restarts one member after another with the present release.
- "finished": the same, and the operator keeps asking to finish the upgrade, also too early.
- "rolled back": the same with ``rollback_to``, and then once more with the earlier release.

Healing gives all machines the present release, without ``rollback_to``.

Rules:
    - The ring's level never excludes a member that runs the earlier release or has ``rollback_to``.
    - Before 0.8, such a member meets no other ``n`` than that of the founding.
    - No member or client of an earlier release gets a record with more than five voters.
    - After healing, an upgrade can be finished.
"""

from __future__ import annotations

from enum import Enum
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final

from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FINISHED_LEVEL, RELEASES, Feature, RaiseLevel
from tests.simulation.campaign.earlier_releases import (
    EARLIER_VOTERS_MAX,
    make_earlier,
    unknown_messages,
)
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager


class Installed(Enum):
    """What a machine starts. The value counts the members that are restarted with it."""

    EARLIER = "members rolled back"
    WITH_WAY_BACK = "members upgraded with rollback_to"
    PRESENT = "members upgraded"


ROUNDS: Final = {
    "at restarts": (),
    "rolling": (Installed.PRESENT,),
    "finished": (Installed.PRESENT,),
    "rolled back": (Installed.WITH_WAY_BACK, Installed.EARLIER),
}
"""By ``Plan.upgrade``: what the operator installs on all machines, one round after the other."""

RARE_STATES: Final = (
    *(it.value for it in Installed),
    *("rings upgraded", "rings rolled back", "finishing refused", "upgrades finished in the chaos"),
)

UPGRADE_SHARE: Final = 0.7
"""Of the restarts of a member of an earlier release, under "at restarts"."""

ROUNDS_SHARE: Final = 0.6
"""Of the chaos, the part in which the operator restarts members. The rest tests the result."""

ASK_SECONDS: Final = 0.25
"""Between two requests to finish the upgrade."""

FINISH_SECONDS: Final = 10.0
"""In a healed ring, until all members know that the upgrade is finished."""


class Upgrades:
    """The releases of one run."""

    def __init__(self, world: ProcessManager) -> None:
        self._world, self._plan = world, world.plan
        plan = world.plan
        self._random = Random(f"{plan.seed} upgrades")
        self._installed = dict.fromkeys(world.coming[: plan.earlier_releases], Installed.EARLIER)
        self._rounds = [*ROUNDS[plan.upgrade]] if plan.earlier_releases else []
        self._of_others = self._rounds[0] if self._rounds else Installed.PRESENT
        self._runs: dict[Process, Installed] = {}
        if plan.earlier_releases:
            report = partial(world.history.report, Rule.RELEASES, b"")
            is_earlier = partial(self._is, Installed.EARLIER)
            world.cluster.watchers.append(unknown_messages(plan.release, is_earlier, report))
            world.cluster.watchers.append(self._watch_level)
        if plan.earlier_releases or plan.client_release:
            world.cluster.watchers.append(self._watch_voters)

    # --- starts -----------------------------------------------------------------------------------

    def settings_for(self, machine: Machine) -> dict[str, Any]:
        """The settings that depend on the release with which a member is about to start."""
        plan, is_by_chance = self._plan, self._plan.upgrade == "at restarts"
        if is_by_chance and self._world.chaos and self._random.random() < UPGRADE_SHARE:
            self._installed.pop(machine.name, None)
        installed = self._on(machine)
        lacks_loans = installed is Installed.EARLIER and RELEASES[plan.release] < Feature.LOANS
        return {
            "rollback_to": "" if installed is Installed.PRESENT else plan.release,
            "read_loans": plan.has_loans and not lacks_loans,
        }

    def has_started(self, member: Process) -> None:
        """Make a member behave like its release."""
        plan, seeker = self._plan, member.core.life.seeker
        self._runs[member] = self._on(member.machine)
        if plan.earlier_releases and seeker and RELEASES[plan.release] < Feature.RELEASE_0_7:
            seeker.lowest_level = 0  # those releases found rings without a level
        if self._runs[member] is Installed.EARLIER:
            make_earlier(member, plan.release)

    def end(self) -> None:
        """All machines get the present release."""
        self._installed.clear()
        self._of_others = Installed.PRESENT

    def is_outdated(self, member: Process) -> bool:
        """Whether its machine has been given another release since it started."""
        return self._runs.get(member, Installed.PRESENT) is not self._on(member.machine)

    def _on(self, machine: Machine) -> Installed:
        return self._installed.get(machine.name, self._of_others)

    def _is(self, installed: Installed, process: Process) -> bool:
        """A newcomer that a ring has refused as too old counts as upgraded."""
        return self._runs.get(process) is installed and not process.state.features.waives_rollback

    # --- the operator -----------------------------------------------------------------------------

    def begin(self) -> None:
        """The chaos begins."""
        if self._rounds:
            self._restart_later()
        if self._plan.upgrade == "finished":
            self._keep_finishing()

    def _restart_later(self) -> None:
        plan = self._plan
        pause = ROUNDS_SHARE * plan.seconds / (plan.members * len(ROUNDS[plan.upgrade]))
        self._world.during_chaos(pause * self._random.uniform(0.5, 1.5), self._restart_one)

    def _restart_one(self) -> None:
        """The operator does not wait for the ring's health, so restarts meet the other faults."""
        world, wanted = self._world, self._rounds[0]
        due = [it for it in world.machines if self._on(it) is not wanted]
        if due and not world.is_calm:
            machine = due.pop(self._random.randrange(len(due)))
            self._installed[machine.name] = wanted
            world.happened[wanted.value] += 1
            if (member := world.process_on(machine)) and machine not in world.lent:
                world.stop(member)
                world.start(machine)
        if not due:
            del self._rounds[0]
            world.happened[
                "rings rolled back" if wanted is Installed.EARLIER else "rings upgraded"
            ] += 1
        if self._rounds:
            self._restart_later()

    def _keep_finishing(self) -> None:
        if self._is_finished():
            self._world.happened["upgrades finished in the chaos"] += 1
        else:
            self._ask_to_finish()
            self._world.during_chaos(ASK_SECONDS, self._keep_finishing)

    def _ask_to_finish(self) -> None:
        world = self._world

        def count(reply: m.Message) -> None:
            is_refusal = type(reply) is m.Failed and reply.code == m.FailedCode.UNSUPPORTED
            world.happened["finishing refused"] += is_refusal

        if callers := [it for it in world.callers() if not self._is(Installed.EARLIER, it)]:
            request = RaiseLevel(0, 0, self._plan.budget_ms, FINISHED_LEVEL)
            world.workload.ask(self._random.choice(callers), request, count)

    def _is_finished(self) -> bool:
        records = [member.state.ring.topology for member in self._world.members()]
        return bool(records) and all(it and it.level >= FINISHED_LEVEL for it in records)

    # --- checks -----------------------------------------------------------------------------------

    def _watch_level(self, process: Process, _event: Event | None, _effects: list[Effect]) -> None:
        if not (self._is(Installed.EARLIER, process) or self._is(Installed.WITH_WAY_BACK, process)):
            return
        state, release = process.state, self._plan.release
        keeps_n = RELEASES[release] < Feature.CHANGE_OF_N and state.ring.is_member(state.node_id)
        if keeps_n and state.ring.record.n != self._plan.first_n:
            text = f"n has become {state.ring.record.n}, but {process.name} keeps to {release}"
            self._world.history.report(Rule.RELEASES, b"", text)
        # ``named_level`` rises with what the ring needs.
        if state.named_level > RELEASES[release] and state.ring.is_member(state.node_id):
            text = (
                f"the ring needs level {state.named_level}, but {process.name} keeps to {release}"
            )
            self._world.history.report(Rule.RELEASES, b"", text)

    def _watch_voters(self, process: Process, *_: object) -> None:
        world, record = self._world, process.state.ring.topology
        if record is None or len(record.voters) <= EARLIER_VOTERS_MAX:
            return
        world.happened["more than five voters beside an earlier release"] = 1
        is_client = self._plan.client_release and process in world.clients[:1]
        if is_client or self._is(Installed.EARLIER, process):
            text = f"{process.name} runs an earlier release, and gets {len(record.voters)} voters"
            world.history.report(Rule.RELEASES, b"", text)

    def check(self) -> None:
        """All is healed."""
        if self._plan.upgrade != "finished":
            return
        for _ in range(round(FINISH_SECONDS / ASK_SECONDS)):
            if self._is_finished():
                return
            self._ask_to_finish()
            self._world.cluster.run(ASK_SECONDS)
        self._world.history.report(Rule.LIVENESS, b"", "the upgrade cannot be finished")
