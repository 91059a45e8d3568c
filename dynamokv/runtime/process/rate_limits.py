"""Rate limits: what this member's own process, its clients and single buckets may use in a second.

Overload protection refuses work that cannot be done. A rate limit refuses work that is not allowed,
however idle the member is.

``apply_limits`` is called when a member starts, and when a limit changes. It wraps the member's
protocol core in ``RateLimits``, which passes each request on, or refuses it with the time to wait.
A *bucket* is a namespace of keys, and a *name* is a key with its bucket in front.

Rules:
    - A call is limited where it enters the ring, and counts once. The work of members for each
      other is not limited.
    - Each limit is a token bucket for calls, and one for bytes. A call needs tokens in all of them,
      or takes none.
    - A call that is larger than a full token bucket overdraws it, and later calls have to wait
      until the debt is paid off.
    - The size of an answer is not known in advance, so its tokens are taken when it is sent.
    - A client is one handle with all its connections, known by the number that its frames carry.
      With ``authorized_keys``, a client is known by its public key instead, so that it gains
      nothing by connecting again.
    - Renewals and releases of locks are never limited, and take no tokens. Otherwise a job that
      uses its whole allowance would lose its lock. If their batch is refused because of its other
      calls, the sender repeats each call alone.
    - The commits and releases of transactions are not limited either, or their keys would stay
      held.
    - A watch or a subscription counts as one call when it begins. Waiting takes no tokens.
    - A question of ``explain`` or ``buckets`` reads the store, and counts as a call. The questions
      of ``top`` do not count, because ``top`` has to show what is using up the limit.
    - A page of a backup's snapshot counts like a page of a listing of all buckets. The snapshot's
      other requests take no tokens, because a refusal would prolong a pause, or keep the snapshot's
      copied rows in the store.
    - With a limit of the member or of a bucket, even a cached record is read by a request, so that
      the read can be counted.
    - Without limits, requests go to the core directly and pay nothing.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final

from dynamokv.config import NodeConfig
from dynamokv.errors import UsageError
from dynamokv.ports import ROUTE_BYTES
from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.records.keys import is_lease_name
from dynamokv.runtime.executor import Core, Executor
from dynamokv.runtime.process.member import MemberRuntime
from dynamokv.types import RateLimit
from dynamokv.wire import messages as m
from dynamokv.wire.message_size import message_bytes
from dynamokv.wire.messages.atomic import COMMIT, decode_call, is_retry
from dynamokv.wire.messages.clears import ClearRequest
from dynamokv.wire.messages.inspection import InspectTopic
from dynamokv.wire.messages.snapshots import SnapshotStep
from dynamokv.wire.schema import CALL_ANSWERS, Trait, having, is_of_lease_holder

CLIENTS_MAX: Final = 10_000
"""The most clients whose use is remembered. The one that called least recently is forgotten
first."""

ANSWERS_MAX: Final = 100_000
"""The most requests that are remembered until their answers come, whose bytes are then counted."""

_ENDS: Final = CALL_ANSWERS | {m.Refused, m.Refresh}
"""The types of messages that end a request."""

_LIMITED: Final = having(Trait.RATE_LIMITED)

_UNIT_SECONDS: Final = 1e-6
"""The resolution of the wait that a refusal names. The wait is rounded up."""

_ROUNDING_SECONDS: Final = 1e-9
"""A shorter wait is only an error of floating-point arithmetic."""

_BUCKET_LENGTH_MASK: Final = 127
"""The bits of a name's first byte that are the length of its bucket."""


class Allowance:
    """The token buckets of one limit."""

    __slots__ = ("_at", "_rates", "_tokens", "limit")

    def __init__(self, limit: RateLimit, now: float) -> None:
        self.limit = limit
        self._at = now
        self._rates = limit.calls, limit.bytes  # a second; None for no limit
        self._tokens = [*map(self._full, self._rates)]

    def wait(self, now: float, *wanted: int) -> float:
        """Refill the tokens. Returns the seconds until this many calls and bytes are allowed; 0 if
        they are now."""
        passed = max(0.0, now - self._at)
        self._at = now
        longest = 0.0
        for at, rate in enumerate(self._rates):
            if rate is not None:
                full = self._full(rate)
                self._tokens[at] = tokens = min(full, self._tokens[at] + passed * rate)
                longest = max(longest, (min(wanted[at], full) - tokens) / rate)
        return longest

    def take(self, *used: int) -> None:
        """Take tokens. The balance may become negative."""
        self._tokens = [tokens - part for tokens, part in zip(self._tokens, used, strict=True)]

    def _full(self, rate: float | None) -> float:
        return 0.0 if rate is None else max(1.0, rate * self.limit.burst)


class RateLimits:
    """A core whose requests are limited. It sits between the executor and the core of a member.

    Args:
        client_of: given the name of a connection, returns the identity under which its client is
            counted. The default returns that name unchanged.
    """

    def __init__(self, core: Core, client_of: Callable[[bytes], bytes] = bytes) -> None:
        self._client_of = client_of
        self._core = core
        self._clock = core.state.clock
        self._member: Allowance | None = None
        self._each_client: RateLimit | None = None
        self._clients: OrderedDict[bytes, Allowance] = OrderedDict()
        self._buckets: dict[bytes, Allowance] = {}
        # Answers that are still to come, and what their bytes are taken from.
        self._under_way: dict[tuple[bytes, int], list[Allowance]] = {}
        self.state = core.state
        self.start = core.start
        self.next_deadline = core.next_deadline

    def limit(
        self,
        member: RateLimit | None,
        each_client: RateLimit | None,
        buckets: Mapping[str, RateLimit],
    ) -> None:
        """Set all limits. An unchanged limit keeps its tokens."""
        now = self._clock.monotonic()

        def allowance(limit: RateLimit, before: Allowance | None) -> Allowance:
            return before if before and before.limit == limit else Allowance(limit, now)

        self._member = None if member is None else allowance(member, self._member)
        if each_client != self._each_client:
            self._clients.clear()
        self._each_client = each_client
        self._buckets = {
            name.encode(): allowance(limit, self._buckets.get(name.encode()))
            for name, limit in buckets.items()
        }

    def step(self, event: Event) -> list[Effect]:
        """``Core.step``. Answers may come from any event."""
        if type(event) is e.Forget:
            self._under_way.pop((e.LOCAL, event.ticket), None)
        return self.charge_answers(self._core.step(event))

    def request(self, ticket: int, message: Any, /) -> list[Effect]:
        """``Core.request``, if the call is allowed."""
        if type(message) in _LIMITED and (wait := self._admit(e.LOCAL, ticket, message)):
            return [e.Reply(ticket, _refusal(ticket, wait))]
        return self.charge_answers(self._core.request(ticket, message))

    def receive(self, peer: bytes, message: Any, /) -> list[Effect]:
        """``Core.receive``, if a client's request is allowed."""
        # Members are known by their ids. Others have a route: ZeroMQ's name for a connection.
        is_client = len(peer) == ROUTE_BYTES and not peer[0]
        if (
            is_client
            and type(message) in _LIMITED
            and (wait := self._admit(peer, message.id, message))
        ):
            return [e.Send(peer, _refusal(message.id, wait))]
        return self.charge_answers(self._core.receive(peer, message))

    def _admit(self, peer: bytes, id: int, message: Any) -> float:
        """Take the tokens of a call and return 0, or else return the seconds until it is
        allowed."""
        message = _limited_part(message)
        if message is None:
            return 0.0
        now = self._clock.monotonic()
        names = _names_of(message)
        size_bytes = message_bytes(message)
        used = len(names), size_bytes
        # Each limit that applies, with the calls and bytes that it is asked for.
        overall = self._member, self._client(peer, now)
        asked = [(allowance, used) for allowance in overall if allowance is not None]
        for bucket, count in self._limited_buckets(names).items():
            asked.append((self._buckets[bucket], (count, size_bytes * count // len(names))))
        wait = max((allowance.wait(now, *part) for allowance, part in asked), default=0.0)
        if wait > _ROUNDING_SECONDS:
            self.state.counters["rate_limited"] += 1
            return wait
        for allowance, part in asked:
            allowance.take(*part)
        if asked:
            self._under_way[peer, id] = [allowance for allowance, _ in asked]
            if len(self._under_way) > ANSWERS_MAX:
                # Forget the oldest request. Its answer will not come, because its client has gone.
                del self._under_way[next(iter(self._under_way))]
        return 0.0

    def _client(self, peer: bytes, now: float) -> Allowance | None:
        if self._each_client is None or peer == e.LOCAL:
            return None
        client = self._client_of(peer)
        allowance = self._clients.get(client)
        if allowance is None:
            allowance = self._clients[client] = Allowance(self._each_client, now)
            if len(self._clients) > CLIENTS_MAX:
                self._clients.popitem(last=False)
        self._clients.move_to_end(client)
        return allowance

    def _limited_buckets(self, names: Sequence[bytes]) -> dict[bytes, int]:
        """The limited buckets of these names, and how many names each has."""
        counts: dict[bytes, int] = {}
        if self._buckets:
            for name in names:
                length = name[0] & _BUCKET_LENGTH_MASK if name else 0
                bucket = name[1 : 1 + length]
                if bucket in self._buckets:
                    counts[bucket] = counts.get(bucket, 0) + 1
        return counts

    def charge_answers(self, effects: list[Effect]) -> list[Effect]:
        """Take tokens for the bytes of the answers among these effects, and return the effects."""
        if self._under_way:
            for effect in effects:
                message: Any = None
                if type(effect) is e.Reply:
                    peer = e.LOCAL
                    message = effect.message
                elif type(effect) is e.Send:
                    peer, message = effect
                if type(message) in _ENDS:
                    for allowance in self._under_way.pop((peer, message.id), ()):
                        allowance.take(0, message_bytes(message))
        return effects


def _limited_part(message: Any) -> Any:
    """The request without its calls that are exempt from limits; None if all are."""
    if type(message) is m.Poll:
        # A poll lists only the names that it begins to follow.
        return message if message.names else None
    if type(message) is m.Inspect:
        return None if message.topic in (InspectTopic.ACTIVITY, InspectTopic.WAITS) else message
    if type(message) is m.SnapshotRequest:
        return message if message.step in (SnapshotStep.HEADS, SnapshotStep.RECORDS) else None
    if type(message) is m.AtomicRequest:
        return None if _is_exempt(message) else message
    if type(message) is not m.AtomicBatch:
        return message
    # The first byte of an encoded call is its action, so ``max`` finds the call with the highest
    # action. The second byte has the flags, of which the mark of a retry is the highest. So among
    # the calls with that action, ``max`` finds a retry. This quick test saves decoding most
    # batches.
    highest = max(message.calls)
    may_have_exempt = (
        highest[0] >= COMMIT or is_retry(highest) or any(map(is_lease_name, message.names))
    )
    if not may_have_exempt:
        return message
    calls = zip(message.names, message.calls, strict=True)
    limited = [call for call in calls if not _is_exempt(decode_call(*call))]
    if not limited:
        return None
    names, encoded = zip(*limited, strict=True)
    return message._replace(names=list(names), calls=list(encoded))


def _is_exempt(call: m.AtomicRequest) -> bool:
    """Whether it ends a transaction (the actions from ``COMMIT`` on), renews or releases a
    lock, or is a retry, which was allowed before and may have been applied."""
    return call.action >= COMMIT or call.again or is_of_lease_holder(call)


def _names_of(message: Any) -> Sequence[bytes]:
    """The names that a request counts for: at least one."""
    if type(message) in (m.Scan, m.ReadPage, ClearRequest):
        return (message.prefix,)
    if type(message) is m.Inspect and message.topic in (InspectTopic.KEY, InspectTopic.LIVE_KEYS):
        return (message.subject,)
    return message.names or (getattr(message, "name", b""),)


def _refusal(id: int, wait: float) -> m.Failed:
    refusal = m.Failed.because(id, m.FailedCode.RATE_LIMITED, "a rate limit is reached")
    return refusal._replace(retry_after_us=round((wait + _UNIT_SECONDS) * 1_000_000))


def changed(
    config: NodeConfig, limit: RateLimit | str | float | None, bucket: str | None, each_client: bool
) -> NodeConfig:
    """The configuration with one limit set, or removed if ``limit`` is None."""
    if bucket is not None and each_client:
        raise UsageError(
            "a rate limit is for a bucket or for each client: pass bucket or each_client, not both"
        )
    change: dict[str, Any] = {"client_rate_limit" if each_client else "rate_limit": limit}
    if bucket is not None:
        others = {name: known for name, known in config.bucket_rate_limits if name != bucket}
        change = {"bucket_rate_limits": {**others, **({} if limit is None else {bucket: limit})}}
    return replace(config, **change)


def apply_limits(runtime: MemberRuntime, config: NodeConfig) -> None:
    """Limit a running member as its configuration says."""
    guard = runtime.transport.guard  # checks the keys of peers; None if this process has no keys
    queue_delay = runtime.state.load.queue_delay

    def client_of(route: bytes) -> bytes:
        """The identity under which a client is counted. That is its authorized key if it has one,
        else the number in its frames (``run_id``), and else its connection."""
        key = route if guard is None else guard.client_of(route)
        run_id = queue_delay.run_of(route)
        return key if key != route or run_id is None else b"%d" % run_id

    limit_core(runtime.executor, runtime.core, config, client_of)
    if (table := runtime.member_table.table) is not None:
        # Callers read cached records from this table without a request. Such reads could not be
        # counted, so under these limits the table answers none.
        table.set_limited(is_limited=bool(config.rate_limit or config.bucket_rate_limits))


def limit_core(
    executor: Executor,
    core: Core,
    config: NodeConfig,
    client_of: Callable[[bytes], bytes] = bytes,
) -> None:
    """Put the limits of this configuration between an executor and the core of its member."""
    limits = config.rate_limit, config.client_rate_limit, dict(config.bucket_rate_limits)
    # With this flag, the member lends no copies for other processes to cache.
    core.state.load.has_rate_limits = any(limits)
    if not any(limits):
        executor.core = core
        # ``count_answers`` gets the answers that the runtime gives in place of the core. ``list``
        # passes them on uncounted.
        executor.count_answers = list
        return
    if not isinstance(executor.core, RateLimits):
        executor.core = RateLimits(core, client_of)
        executor.count_answers = executor.core.charge_answers
    executor.core.limit(*limits)
