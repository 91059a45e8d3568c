"""Which release each machine has, and the operator who changes that during the chaos.

The first ``Plan.previous_members`` members begin with the previous release. ``Plan.upgrade`` says
what becomes of them:

- "at restarts": a member that a fault has ended mostly comes back with the present release.
- "rolling": the operator restarts one member after another with the present release.
- "finished": the same, and the operator keeps asking to finish the upgrade, also too early.
- "rolled back": they get the present release with ``rollback_to``, and then the previous one again.
  The operator keeps asking to finish, which must be refused.
- "restarted": all are stopped or killed at once, and start with the present release on stores of a
  still older one (``old_records.py``). One may stay dead. The operator keeps asking to finish.

Healing gives all machines the present release, without ``rollback_to``.

Rules:
    - The ring's level never rises while a member has the previous release or ``rollback_to``, even
      if that member is down.
    - A process of the previous release is sent only what it can read (``previous_release.py``).
    - After healing, an upgrade can be finished.
"""

from __future__ import annotations

from enum import Enum
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Final

from dynamokv.protocol.base.effects import Effect, Event, Received
from dynamokv.ring.record import BASE_LEVEL
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.process import Process
from dynamokv.version import PREVIOUS_RELEASE
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import FEATURE_LEVEL, RaiseLevel
from dynamokv.wire.messages.votes import RingAccepted
from tests.simulation.campaign import old_records
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.previous_release import make_previous

if TYPE_CHECKING:
    from tests.simulation.campaign.process_manager import ProcessManager


class Installed(Enum):
    """What a machine starts. The value counts the members that are restarted with it."""

    PREVIOUS = "members rolled back"
    WITH_WAY_BACK = "members upgraded with rollback_to"
    PRESENT = "members upgraded"


ROUNDS: Final = {
    "rolling": (Installed.PRESENT,),
    "finished": (Installed.PRESENT,),
    "rolled back": (Installed.WITH_WAY_BACK, Installed.PREVIOUS),
}
"""By ``Plan.upgrade``: what the operator installs on all machines, one round after the other."""

FINISHING: Final = ("finished", "rolled back", "restarted")
"""The upgrades whose operator keeps asking to finish."""

RARE_STATES: Final = (
    *(it.value for it in Installed),
    *("rings upgraded", "rings rolled back", "finishing refused", "upgrades finished in the chaos"),
    *("rings restarted", "members dead through a restart", *old_records.RARE_STATES),
)

UPGRADE_SHARE: Final = 0.7
"""Of the restarts of a member of the previous release, under "at restarts"."""

ROUNDS_SHARE: Final = 0.6
"""Of the chaos, the part in which the operator restarts members. The rest tests the result."""

DEAD_SHARE: Final = 0.4
"""Of the restarts of a whole ring, those after which one member stays dead until the healing."""

VOTE_SHARE: Final = 0.5
"""Of those restarts, the ones that wait for a moment at which a voter has accepted a record."""

ASK_SECONDS: Final = 0.25
"""Between two requests to finish the upgrade."""

FINISH_SECONDS: Final = 10.0
"""In a healed ring, until all members know that the upgrade is finished."""


class Upgrades:
    """The releases of one run.

    Attributes:
        dead: the machines that cannot be started.
    """

    def __init__(self, world: ProcessManager) -> None:
        self._world, self._plan = world, world.plan
        plan = world.plan
        self._random = Random(f"{plan.seed} upgrades")
        self._installed = dict.fromkeys(world.coming[: plan.previous_members], Installed.PREVIOUS)
        self._rounds = [*ROUNDS.get(plan.upgrade, ())]
        self._of_others = self._rounds[0] if self._rounds else Installed.PRESENT
        if plan.upgrade == "restarted":
            self._of_others = Installed.PREVIOUS
        self._runs: dict[Process, Installed] = {}
        self._level = 0  # the highest that the ring has had
        self._waits_for_vote = False
        self.old_records = old_records.OldRecords(world)
        self.dead: set[Machine] = set()
        if plan.previous_members:
            world.cluster.watchers.append(self._watch_level)
        if plan.upgrade == "restarted":
            world.cluster.watchers.append(self._watch_votes)

    # --- starts -----------------------------------------------------------------------------------

    def rollback_to(self, machine: Machine) -> str:
        """That setting of a member that is about to start."""
        is_by_chance = self._plan.upgrade == "at restarts"
        if is_by_chance and self._world.chaos and self._random.random() < UPGRADE_SHARE:
            self._installed.pop(machine.name, None)
        return "" if self._on(machine) is Installed.PRESENT else PREVIOUS_RELEASE

    def has_started(self, member: Process) -> None:
        """Make a member behave like its release."""
        self._runs[member] = self._on(member.machine)
        if self._runs[member] is Installed.PREVIOUS:
            self.make_previous(member)

    def make_previous(self, process: Process) -> None:
        """Make a process that has just started behave like the previous release."""
        make_previous(process, partial(self._on_new_form, process))

    def end(self) -> None:
        """All machines get the present release."""
        self._installed.clear()
        self._of_others = Installed.PRESENT
        self.dead.clear()

    def is_outdated(self, member: Process) -> bool:
        """Whether its machine has been given another release since it started."""
        return self._runs.get(member, Installed.PRESENT) is not self._on(member.machine)

    def _on(self, machine: Machine) -> Installed:
        return self._installed.get(machine.name, self._of_others)

    # --- the operator -----------------------------------------------------------------------------

    def begin(self) -> None:
        """The chaos begins."""
        if self._rounds:
            self._restart_later()
        if self._plan.upgrade == "restarted":
            seconds = ROUNDS_SHARE * self._plan.seconds * self._random.uniform(0.3, 1.0)
            self._world.during_chaos(seconds, self._restart_all)
            if self._random.random() < VOTE_SHARE:
                self._world.during_chaos(seconds / 3, self._wait_for_vote)
        if self._plan.upgrade in FINISHING:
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
                "rings rolled back" if wanted is Installed.PREVIOUS else "rings upgraded"
            ] += 1
        if self._rounds:
            self._restart_later()

    def _wait_for_vote(self) -> None:
        self._waits_for_vote = True

    def _watch_votes(self, _process: Process, event: Event | None, _: list[Effect]) -> None:
        if self._waits_for_vote and type(event) is Received and type(event.message) is RingAccepted:
            self._waits_for_vote = False
            self._world.during_chaos(0.0, self._restart_all)

    def _restart_all(self) -> None:
        """Members that are down are started again by the ``ProcessManager``."""
        world, random = self._world, self._random
        if self._of_others is Installed.PRESENT:
            return  # a vote has brought the restart forward
        world.happened["rings restarted"] += 1
        for member in world.members():
            random.choice((world.stop, world.kill))(member)
        self.old_records.due.update(world.cluster.machines.values())
        self._installed.clear()
        self._of_others = Installed.PRESENT
        if random.random() < DEAD_SHARE:
            world.happened["members dead through a restart"] += 1
            self.dead.add(machine := random.choice(world.machines))
            self._installed[machine.name] = Installed.PREVIOUS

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

        callers = [it for it in world.callers() if self._runs.get(it) is not Installed.PREVIOUS]
        if callers:
            request = RaiseLevel(0, 0, self._plan.budget_ms, FEATURE_LEVEL)
            world.workload.ask(self._random.choice(callers), request, count)

    def _is_finished(self) -> bool:
        records = [member.state.ring.topology for member in self._world.members()]
        return bool(records) and all(it and it.level >= FEATURE_LEVEL for it in records)

    # --- checks -----------------------------------------------------------------------------------

    def _watch_level(self, process: Process, _event: Event | None, _effects: list[Effect]) -> None:
        world, record = self._world, process.state.ring.topology
        if record is None or record.level <= self._level:
            return
        has_risen, self._level = self._level == BASE_LEVEL, record.level
        for member, runs in self._runs.items() if has_risen else ():
            # Of a member that is down, the release counts with which it would come back.
            has = runs if member.alive else self._on(member.machine)
            if has is not Installed.PRESENT and process.state.ring.is_member(member.state.node_id):
                text = f"the level has risen, but {member.name} keeps to {PREVIOUS_RELEASE}"
                world.history.report(Rule.RELEASES, b"", text)
                return

    def _on_new_form(self, process: Process, message: m.Message) -> None:
        # A newcomer to a ring that was founded without it names that ring's level.
        if process.committer is None or process.state.named_level == BASE_LEVEL:
            text = f"{process.name} runs {PREVIOUS_RELEASE}, and is sent {message}"
            self._world.history.report(Rule.RELEASES, b"", text)

    def check(self) -> None:
        """All is healed."""
        if self._plan.upgrade not in FINISHING:
            return
        for _ in range(round(FINISH_SECONDS / ASK_SECONDS)):
            if self._is_finished():
                return
            self._ask_to_finish()
            self._world.cluster.run(ASK_SECONDS)
        self._world.history.report(Rule.LIVENESS, b"", "the upgrade cannot be finished")
