"""What the applications of transactions share: callers that die or freeze between two requests,
rate limits, and the last check.

Rules:
    - Results are judged only if acknowledged writes survive. A lost write can tear a transaction.
    - After healing, every call ends, and no key stays blocked: a plain write of each succeeds.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any, Final

from dynamokv import errors
from dynamokv.config import NodeConfig
from dynamokv.records.intents import Release
from dynamokv.runtime.process.rate_limits import limit_core
from dynamokv.testing.simulation.process import Process
from dynamokv.types import RateLimit
from dynamokv.wire.messages.atomic import Action, AtomicBatch, AtomicDone, AtomicRequest, calls_of
from tests.simulation import shared_commits
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.findings import Rule
from tests.simulation.campaign.tasks import TaskSession, pause

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

type Job = Callable[[Any], Awaitable[object]]
"""A coroutine function of an asyncio handle."""

NOT_APPLIED: Final = (
    *(errors.Unavailable, errors.ReadFailed, errors.Overloaded),
    errors.UniqueViolation,
)
LIMITED_BUCKETS: Final = (
    "accounts",
    "claims",
    "lists",
    "people",
    "seats",
    "staff",
    "dynamokv.indexes",
)

RARE_STATES: Final = (
    *("commits", "commits in a worker", "commits with regions", "commits in a split"),
    *("commits during a move", "commits with wrong clocks", "commits beside a full store"),
    *("commits after an eviction", "commits under a rate limit", "commits after a removal"),
    *("commits after a clear", "commits after an expiry sweep", "commits after a collection"),
    *("clears by a mark", "clears key by key", "clears after a death before HOLD"),
    *("clears after a death before COMMIT", "clears after a death before RELEASE"),
    *("commits that came after an abort", "primaries asked by a waiting call"),
    *("callers that died", "callers that froze", "transactions: no room"),
    *("transactions: RateLimited", "transactions: Indeterminate", "transactions: UniqueViolation"),
    *shared_commits.RARE_STATES,
)

TURN_SECONDS: Final = 0.3
"""The mean time between two calls of one user, if members are near each other."""

TURNS_MAX: Final = 16
"""Of one user, on average. A long run spreads them out, to limit its cost."""

MISHAP_SHARE: Final = 0.02
"""Of the steps of a commit, those at which the caller dies or freezes."""

FREEZE_SECONDS: Final = (0.2, 1.3)
"""Shorter and longer than others wait for a transaction."""

HEALED_TIMEOUT_SECONDS: Final = 10.0
CALL_SECONDS_MAX: Final = 120.0

COMMIT_STEPS: Final = (Action.HOLD, Action.COMMIT, Action.RELEASE)


class CallerDied(BaseException):
    """Ends a call as a cancellation does, without any cleanup."""


class Caller(TaskSession):
    """The session of one job. It counts commits, and may die or freeze in the middle of one.

    Attributes:
        dies_at: a step of a commit at which it dies once, whatever is drawn.
    """

    dies_at: Action | None = None

    def __init__(self, world: World, host: Host, random: Random, *, is_patient=False) -> None:
        usual = world.plan.budget_ms / 1_000 + world.plan.round_trips(10)
        is_patient = is_patient or not world.chaos
        super().__init__(host, timeout=HEALED_TIMEOUT_SECONDS if is_patient else usual)
        self._world, self._random = world, random

    async def requests(self, messages):
        world, random = self._world, self._random
        steps = {it.action for it in _calls_in(messages) if it.content}
        is_committing, is_due = not steps.isdisjoint(COMMIT_STEPS), self.dies_at in steps
        if world.chaos and is_committing and (is_due or random.random() < MISHAP_SHARE):
            if is_due or random.random() < 0.5:
                self.dies_at = None
                world.happened["callers that died"] += 1
                await super().requests([it for it in _calls_in(messages) if random.random() < 0.5])
                raise CallerDied
            world.happened["callers that froze"] += 1
            await pause(random.choice(FREEZE_SECONDS))
        replies = await super().requests(messages)
        for request, reply in zip(messages, replies, strict=True):
            if world.chaos and type(reply) is AtomicDone:
                world.happened.update(self._states(request, reply))
        return replies

    def _states(self, request: AtomicRequest, reply: AtomicDone) -> list[str]:
        """The rare states that an answer shows."""
        if request.action == Action.RELEASE and request.expected == Release.UNDO_IF_LATE:
            return ["primaries asked by a waiting call"] if request.content else []
        if request.action != Action.COMMIT:
            return []
        if not reply.applied:
            return ["commits that came after an abort"]
        world, members, record = self._world, self._world.members(), self._world.record()
        circumstances = {
            "in a worker": self.process in world.workers,
            "with regions": world.regions,
            "in a split": world.network.cuts or world.network.isolated,
            "during a move": record and any(record.moves),
            "with wrong clocks": any(kind.wrong_clocks for kind in world.plan.kinds),
            "beside a full store": any(it.bounded and it.bounded.used_share >= 1 for it in members),
            "after an eviction": any(it.state.counters["evicted"] for it in members),
            "after a clear": world.happened["clears by a mark"],
            "after an expiry sweep": any(it.state.counters["expired_freed"] for it in members),
            "after a collection": any(it.state.counters["collected"] for it in members),
            "under a rate limit": any(it.state.counters["rate_limited"] for it in members),
            "after a removal": world.happened["removed by the ring"],
        }
        return ["commits", *(f"commits {it}" for it, holds in circumstances.items() if holds)]


def _calls_in(messages) -> list[AtomicRequest]:
    """The atomic calls among these requests, each as a request of its own."""
    sent = [it for it in messages if type(it) in (AtomicRequest, AtomicBatch)]
    return [call._replace(budget_ms=it.budget_ms) for it in sent for call in calls_of(it)]


class TransactionUsers(Application):
    """The users of one application, whose jobs call the public asyncio API."""

    users = 1
    runs_in_workers = True
    polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        self._callers: list[Caller] = []

    def mix(self) -> dict[Job, float]:
        """The jobs, with their weights."""
        raise NotImplementedError

    def all_keys(self, kv: Any) -> Iterator[tuple[Any, str]]:
        """The keys that it writes, with their buckets."""
        raise NotImplementedError

    async def judge(self, kv: Any) -> None:
        """Check the final state. No other job runs."""
        raise NotImplementedError

    def begin(self) -> None:
        plan = self.world.plan
        slowness = plan.round_trips(3) + 15 * (plan.latency_us[1] + plan.disk_us) / 1e6
        self.repeat(max(TURN_SECONDS + slowness, plan.seconds / TURNS_MAX) / self.count, self._turn)

    def end(self) -> None:
        self._limit_rates(())

    def check(self) -> None:
        self._finish()
        self.start(self.random.choice(self.world.members()), self._check)
        self._finish()

    def start(self, at: Process, job: Job) -> None:
        """Begin a job."""
        self._callers.append(caller := Caller(self.world, self.host(at), self.random))
        caller.start(partial(self._run, job))

    def report(self, text: str) -> None:
        """Note a wrong result."""
        if self.world.plan.durable:
            self.world.history.report(Rule.TRANSACTIONS, b"", f"{self.name}: {text}")

    def _turn(self, host: Host) -> None:
        self._limit_rates(LIMITED_BUCKETS)  # also those of members that have started since
        if not self.world.is_calm:
            mix = self.mix()
            self.start(host.process, self.random.choices([*mix], [*mix.values()])[0])

    def _limit_rates(self, buckets: tuple[str, ...]) -> None:
        if calls := self.world.plan.rate_limit:
            config = NodeConfig(bucket_rate_limits=dict.fromkeys(buckets, RateLimit(calls)))
            for member in self.world.members():
                limit_core(member.executor, member.watched, config)

    async def _run(self, job: Job, caller: Caller) -> None:
        try:
            await job(caller.kv)
        except CallerDied:
            return
        except (*NOT_APPLIED, errors.Indeterminate) as error:
            cause = "no room" if getattr(error, "no_room", False) else type(error).__name__
            self.world.happened[f"transactions: {cause}"] += 1
        else:
            self.world.happened[self.evidence] += 1

    async def _check(self, kv: Any) -> None:
        try:
            await self.judge(kv)
            for bucket, key in self.all_keys(kv):
                await bucket.delete(key)
        except errors.DynamoKVError as error:
            if not any(kind.damages for kind in self.world.plan.kinds):
                self._report_blocked(f"all is healed, and a call raises {error!r}")

    def _finish(self) -> None:
        self.world.cluster.wait(self._is_idle, CALL_SECONDS_MAX)
        if not self._is_idle():
            self._report_blocked(f"a call of {self._callers[0].process.name} does not end")

    def _is_idle(self) -> bool:
        self._callers = [it for it in self._callers if it.process.alive and not it.is_done]
        return not self._callers

    def _report_blocked(self, text: str) -> None:
        self.world.history.report(Rule.LIVENESS, b"", f"{self.name}: {text}")
