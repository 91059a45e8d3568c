"""Shared commits: the waiting writes of one bucket with indexes make one transaction.

In a bucket with indexes, each write is a transaction, which takes several round trips. One
transaction for each write of a batch would multiply that cost. So waiting writes commit together,
as in a database's group commit. A transaction first *holds* (locks) each of its keys, and then
commits.

The writes of each key wait in a queue. The first write of each key's queue also joins the queue of
its bucket. The first write in the bucket's queue is the *leader*. It takes the other writes of that
queue, and with each of them the later writes of the same key. It applies them in turn to one
*workspace* (the transaction's reads and writes), and makes one attempt to commit that. Meanwhile
the next writes gather. A leader that finds no other write commits alone, at once.

``IndexedWrite`` makes a ``SharedWrite`` for each write, and calls ``wait_for_key`` and ``commit``.
These calls are generators. They yield requests, and get the replies, or they yield the seconds of a
pause. A *turn* is a place in one of the queues.

Rules:
    - A shared commit gives a write either its answer or ``Indeterminate``. After any other error
      the write tries again alone, so that it never fails because of another write.
    - A shared commit waits for no key and no rate limit. A write that needs a held key is left
      out, and waits outside the bucket's queue. A write that commits alone also leaves that queue
      as soon as it has to pause.
    - A slow leader soon loses its turn, and the next commit begins beside it. But a write that
      finds the bucket's queue long waits longer before it takes the turn. On a busy machine, more
      commits at once would all time out.
    - If a write is left out, so are the later ones of its key. Otherwise they would overtake it.
    - If a commit has several writes of one key, each value still gets its own version, or
      ``compare_and_set`` would overlook a write. The last value gets the version that the hold
      returns, and the earlier values get the numbers just below it. These numbers must be above the
      version that was read. This cannot be checked for a missing key, because its read does not
      show the version of its delete. So a commit gives a missing key only one new value.
    - If the leader's caller is cancelled, the caller of another write repeats the leader's
      outstanding requests, and finishes the commit.
    - The attempt is undone if the caller of any of its writes stops waiting before all keys are
      held. Otherwise that write could be applied after the same caller's next write.
    - Only writes with similar deadlines share a commit, and only those of one event loop, or of
      threads without one. So no write depends on a longer timeout, or on a loop that is blocked.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing
from itertools import takewhile
from threading import get_ident
from typing import Any, Final

from dynamokv import errors, limits
from dynamokv.api.indexes.index_upkeep import IndexUpkeep
from dynamokv.api.plumbing.atomic_request import TO_PREFIX_BYTES, ask
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.concurrent_calls import IN_GROUPS, NEXT_ROUND_SECONDS
from dynamokv.api.plumbing.held_keys import REQUEST_SECONDS_MIN, HeldKeys
from dynamokv.api.plumbing.sessions.application_loop import running_loop
from dynamokv.api.plumbing.turns import TURN_SECONDS
from dynamokv.api.transactions.commit import CLEANUP_SECONDS, PATIENCE_MS, Commit
from dynamokv.api.transactions.queueing import TransactionTurn
from dynamokv.api.transactions.workspace import Unread, Workspace
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import Action, AtomicDone, AtomicRequest

ATTEMPTS: Final = 3
"""How many shared commits a write may try, before it commits alone."""

BYTES_MAX: Final = 256 * limits.KiB
"""A commit whose values have reached this size takes no further write. Large values gain little by
sharing, and delay the others."""

PREPARE_SECONDS: Final = 1.5
"""The most time that a shared commit spends on reading and holding its keys. It never spends more
than half of the timeout on that. If the owners of one key do not answer, the other writes need the
rest of their time to commit alone."""

JOIN_SECONDS: Final = 0.0
"""A leader's pause before it takes writes. A pause of zero only yields control, which lets the rest
of a batch join the queue."""

RETURN_SECONDS: Final = 0.001
"""How long a leader keeps its turn after it has committed the writes of other threads. Meanwhile
those threads can queue their next writes."""

GRACE_SECONDS: Final = REQUEST_SECONDS_MIN + 2 * CLEANUP_SECONDS
"""How long after its deadline a transaction may end."""

_SEND_AGAIN: Final = m.Failed.because(0, m.FailedCode.REPEAT, "its caller was cancelled")


class SharedWrite:
    """A write that any leader may take while its caller waits.

    Args:
        key_turn: its place in the queue of its key.

    Attributes:
        item: the storage name of its key.
        until: its deadline.
        answer: its result, or None until it has one. It is an error only if the outcome is unknown.
        attempts: how many shared commits have taken it.
        goes_alone: the last shared commit has found that this write may fail, so it has to commit
            alone.
        blocked_by: a key that this write needs, and that the last shared commit has found held by
            another transaction.
        has_left: its caller waits no longer.
    """

    answer: AtomicDone | errors.Indeterminate | None = None
    attempts = 0
    goes_alone = has_left = False
    blocked_by: bytes | None = None

    def __init__(
        self,
        scope: Scope,
        request: AtomicRequest,
        upkeep: IndexUpkeep,
        key_turn: TransactionTurn,
        until: float,
    ) -> None:
        self.scope = scope
        self.request = request._replace(again=False) if request.again else request
        self.item = request.names[0]
        self.upkeep = upkeep
        self.key_turn = key_turn
        self.bucket_turn: TransactionTurn | None = None
        self.until = until
        self.loop = running_loop()
        self.thread = get_ident()
        # A slot for whoever has this write: a commit, or None for the write's own caller. The dict
        # is empty while the write is *on offer*, so that a leader may take it. It is a dict because
        # ``setdefault`` is atomic, so of two threads only one gets the write.
        self._owner: dict[None, SharedCommit | None] = {None: None}

    def wait_for_key(self) -> Call[AtomicDone | None]:
        """Wait behind the earlier writes of its key. Returns the answer if a shared commit has made
        this write meanwhile."""
        return self._wait(self.key_turn)

    def commit(self, alone: Callable[[float], Call[AtomicDone]]) -> Call[AtomicDone]:
        """Commit together with other writes. If that is not possible, call ``alone`` with the
        deadline, which commits this write by itself."""
        for _ in range(ATTEMPTS):
            if name := self.blocked_by:
                yield from self._wait_until_free(name)
            if self.goes_alone:
                break
            attempts = self.attempts
            with self._enter_bucket_queue() as turn:
                if turn.is_behind and (done := (yield from self._wait(turn))):
                    return done
                if self.attempts > attempts:  # another leader took it, and gave no answer
                    continue
                yield JOIN_SECONDS
                if not (others := self._writes_to_share_with(turn)):
                    return (yield from _leaving_at_pause(turn, alone(self.until)))
                yield from SharedCommit(self, others).lead()
                # The callers whose writes were just committed often write again at once. Keep the
                # turn until they are back in the queue, or the first of them would commit alone.
                are_threads = any(it.thread != self.thread for it in others)
                yield RETURN_SECONDS if are_threads else NEXT_ROUND_SECONDS
                if done := self._outcome():
                    return done
        self.goes_alone = False
        return (yield from alone(self.until))

    def _wait_until_free(self, name: bytes) -> Call[None]:
        self.blocked_by = None
        now = self.scope.clock.monotonic
        began = now()
        yield IN_GROUPS  # let the rest of a batch go first; a default timeout excludes this wait
        if self.key_turn.timeout is None:
            self.until += now() - began
        yield from HeldKeys(ask, self.scope, self.until).wait_for(name, until_free=True)

    def _enter_bucket_queue(self) -> TransactionTurn:
        turn = TransactionTurn(self.scope, self.key_turn.timeout)
        self.bucket_turn = turn
        # The first byte of a storage name tells how long its bucket's prefix is.
        bucket_prefix = self.item[: self.item[0] - TO_PREFIX_BYTES]
        turn.enter(bucket_prefix, self.loop)
        # ``patience`` is how long the leader ahead may keep its turn. In a queue that is short
        # enough for one commit, it is lowered from its much longer default.
        if len(turn.offers()) < limits.TRANSACTIONS_AT_ONCE:
            turn.patience = TURN_SECONDS
        return turn

    def _wait(self, turn: TransactionTurn) -> Call[AtomicDone | None]:
        """Offer this write to leaders until its turn has come. If a commit takes the write
        meanwhile, wait for that commit."""
        timed_out = None
        try:
            self._owner.clear()
            turn.offer(self)
            try:
                self.until = yield from turn.wait(self.scope, self.until)
            except errors.Overloaded as error:
                timed_out = error
            # Take the write back. If a commit has it, ``setdefault`` returns that commit instead.
            while not self.answer and (commit := self._owner.setdefault(None, None)):
                if turn is self.bucket_turn:
                    turn.leave()  # the next leader need not wait for this commit
                yield from commit.follow(self)
                self._offer_again(commit)  # an interrupted leader may have lost track of it
        except BaseException:
            self.has_left = True
            raise
        if timed_out and not self.answer:
            raise timed_out
        return self._outcome()

    def _outcome(self) -> AtomicDone | None:
        if isinstance(self.answer, errors.Indeterminate):
            raise self.answer
        return self.answer

    def _writes_to_share_with(self, turn: TransactionTurn) -> list[SharedWrite]:
        """The first writes of other keys that may share this one's commit, and the next write of
        its own key."""
        offers = turn.offers() + self.key_turn.offers_behind()[:1]
        return [it for it in offers if it and it is not self and self.suits(it)]

    @property
    def seconds_left(self) -> float:
        """The seconds until its deadline. While a write with the default timeout is queued, it has
        the whole timeout left."""
        if self.key_turn.timeout is None and not self._owner:
            return self.scope.budget_ms / 1000
        return self.until - self.scope.clock.monotonic()

    def suits(self, other: SharedWrite) -> bool:
        """Whether this leader may take that write."""
        if other.loop is not self.loop or other.goes_alone or other.has_left:
            return False
        return self.seconds_left / 2 <= other.seconds_left <= self.seconds_left * 2

    def give_to(self, commit: SharedCommit) -> bool:
        """Let a commit have this write. False if it is not on offer."""
        return self._owner.setdefault(None, commit) is commit

    def give_back(self, commit: SharedCommit) -> None:
        """Return this write to its caller after the commit has ended. Wake the caller, unless the
        write still has to wait in the queue of its key."""
        self.attempts += 1
        if self.answer:
            self._owner[None] = None
            self.key_turn.dismiss(is_served=True)
        self._offer_again(commit)
        if self.bucket_turn and self is not commit.leader:
            self.bucket_turn.dismiss(is_served=bool(self.answer))

    def _offer_again(self, commit: SharedCommit) -> None:
        if not self.answer and self._owner.get(None) is commit:
            self._owner.clear()


class SharedCommit:
    """One attempt to commit several writes. One of their callers at a time sends its requests.

    Args:
        others: the writes that it may take, each with those behind it in the queue of its key.

    Attributes:
        _answers: the answer of each write that is applied to the workspace. Their versions are
            provisional.
        _may_commit: all keys are held, and the attempt is not known to have been aborted.
    """

    def __init__(self, leader: SharedWrite, others: list[SharedWrite]) -> None:
        self.leader = leader
        self._now = leader.scope.clock.monotonic
        self._until = self._now() + leader.seconds_left
        self._writes: list[SharedWrite] = []
        self._others = others
        self._firsts: list[SharedWrite] = []  # the first taken write of each key
        self._answers: dict[SharedWrite, AtomicDone] = {}
        self._may_commit = self._is_over = False
        # The arguments of ``Indeterminate``: replies needed, replies got, failures, and a detail.
        self._why_unknown: tuple[Any, ...] = 1, 0, (), "the call that made its commit has stopped"
        self._steps = self._attempt()
        self._step: Any = None  # what ``_steps`` has last yielded, and waits for

    def lead(self) -> Call[None]:
        """Take the writes, and commit them."""
        # This commit has a queue of its own, for its callers. The first one sends the requests.
        with TransactionTurn(self.leader.scope) as turn:
            turn.enter_to_finish(self)
            try:
                yield from self._drive()
            except BaseException:
                self.leader.has_left = True
                raise

    def follow(self, write: SharedWrite) -> Call[None]:
        """Wait until the commit has ended. If the caller that sends its requests stops, take
        over."""
        while not self._is_over:
            seconds = max(self._until - self._now(), 0) + GRACE_SECONDS
            with TransactionTurn(write.scope, seconds) as turn:
                turn.enter_to_finish(self)
                try:
                    yield from turn.wait(write.scope, self._now() + seconds)
                except errors.Overloaded:
                    # Set ``has_left`` before reading ``_may_commit``. The method ``may_commit``
                    # sets its flag before it reads ``has_left``, so at least one side notices the
                    # other.
                    write.has_left = True
                    if not self._may_commit:
                        raise
                    write.answer = write.answer or errors.Indeterminate(*self._why_unknown)
                    return
                if turn.is_first:
                    yield from self._drive()

    def _drive(self) -> Call[None]:
        """Run the attempt. If this call is closed while it waits, the attempt stays, so that
        another caller can resume it."""
        try:
            reply = _to_repeat(self._step)
            while not self._is_over:
                self._step = self._steps.send(reply)
                reply = yield self._step
        except StopIteration:
            self._end()
        except GeneratorExit:
            raise
        except BaseException:  # raised by a signal handler, so ``_step`` may be outdated
            self._steps.close()
            self._end()
            raise

    def _end(self) -> None:
        """Give the writes back. If this is interrupted, the next caller repeats it."""
        for write in self._answers if self._may_commit else ():
            write.answer = write.answer or errors.Indeterminate(*self._why_unknown)
        for write in reversed(self._writes):  # so that no caller is woken twice
            write.give_back(self)
        self._is_over = True

    def _attempt(self) -> Call[None]:
        try:
            by_key = self._take()
            seconds = min(PREPARE_SECONDS, (self._until - self._now()) / 2)
            self._keys = HeldKeys(ask, self.leader.scope, self._now() + seconds)
            self._keys.waits_for_rate = False
            self._space = Workspace(self._keys)
            yield from self._apply(by_key)
            yield from self._commit()
        except errors.DynamoKVError as error:
            self._may_commit &= isinstance(error, errors.Indeterminate)
            if self._may_commit:
                self._why_unknown = error.args
            for write in self._firsts:
                write.goes_alone = True

    def _take(self) -> dict[bytes, list[SharedWrite]]:
        """Take waiting writes, up to the limits. Returns those of each key, in their order."""
        by_key: dict[bytes, list[SharedWrite]] = {}
        size = 0

        def take(write: SharedWrite | None) -> bool:
            nonlocal size
            if not write or len(self._writes) >= limits.TRANSACTIONS_AT_ONCE or size >= BYTES_MAX:
                return False
            seconds = write.seconds_left
            if write is not self.leader and not (self.leader.suits(write) and write.give_to(self)):
                return False
            self._writes.append(write)
            self._until = min(self._until, self._now() + seconds)
            size += len(write.request.content)
            return True

        for first in self.leader, *self._others:
            if first.item not in by_key and take(first):
                by_key[first.item] = [first]
                self._firsts.append(first)
        for first in self._firsts:
            for write in takewhile(take, first.key_turn.offers_behind()):
                write.upkeep.recall()  # the key's first write may have learnt of new indexes
                by_key[first.item].append(write)
        return by_key

    def _apply(self, by_key: dict[bytes, list[SharedWrite]]) -> Call[None]:
        """Apply the writes to the workspace. The keys that they need are read together."""
        space = self._space
        missed = {item: item for item in by_key}  # the key that each item's next write needs
        while missed:
            failed = yield from space.read_all([*dict.fromkeys(missed.values())])
            for item, name in [*missed.items()]:
                del missed[item]
                writes = by_key[item]
                if name in failed:
                    writes[0].goes_alone = True
                elif name not in space.reads and name not in space.writes:
                    writes[0].blocked_by = name  # ``read_all`` skips keys that others hold
                elif name := self._apply_in_order(writes):
                    missed[item] = name

    def _apply_in_order(self, writes: list[SharedWrite]) -> bytes:
        """Apply and remove the writes of a key, as far as possible. Returns the name of a key that
        has to be read first, if that is why it has stopped."""
        space = self._space
        while writes and self._may_follow(write := writes[0]):
            replaced = space.writes.get(write.item)
            try:
                done, after = space.decide(write.request)
                if after is not None:
                    write.upkeep.write(space, write.item, after)
            except Unread as miss:
                name: bytes = miss.args[0]
                return name
            except errors.DynamoKVError:
                write.goes_alone = True
                break
            if replaced and after:
                space.replaced.setdefault(write.item, []).append(replaced)
            self._answers[writes.pop(0)] = done
        return b""

    def _may_follow(self, write: SharedWrite) -> bool:
        """Whether a write may follow the earlier ones of its key in this commit. A change of the
        expiry has no version of its own, so it must be the only change."""
        if (changed := self._space.writes.get(write.item)) is None:
            return True
        read = self._space.reads[write.item]
        is_touched = write.request.action == Action.TOUCH or changed.version == read.version
        return bool(read.content) and not is_touched

    def _commit(self) -> Call[None]:
        space = self._space
        if not self._answers:
            return
        # The *primary* is the key that decides the transaction. Naming one gives the commit two
        # phases, and ``may_commit`` is asked between them.
        space.primary = min(
            (it.item for it in self._answers if it.item in space.writes), default=b""
        )
        commit = _Commit(self._keys, space, self.may_commit)
        if (yield from commit.run()):
            for write, done in self._answers.items():
                if done.version > space.reads[write.item].version:
                    done = done._replace(version=space.version_of(write.item, done.version))
                write.answer = done
            return
        self._may_commit = False
        for write in self._firsts:
            write.goes_alone |= (
                write.item == commit.first_unheld_key
            )  # the first key it could not hold

    def may_commit(self) -> bool:
        """Whether to commit, which is asked once all keys are held. From then on, a caller that
        stops waiting cannot know whether its write was applied."""
        space = self._space
        self._keys.until = self._until
        self._may_commit = True  # set before ``has_left`` is read, so no leaving caller is missed
        if any(it.has_left for it in self._answers):
            self._may_commit = False
        # Say that a key was read at version 8, and gets three values. If its hold has returned 10,
        # they are numbered 8, 9 and 10. The first is not above what was read, so nothing commits.
        for write in self._firsts:
            if (item := write.item) in space.replaced:
                read, first, *_ = space.states_of(item)
                if space.version_of(item, first.version) <= read.version:
                    self._may_commit = False
                    write.goes_alone = True
        return self._may_commit


class _Commit(Commit):
    """A commit that asks ``may_commit`` between its phases."""

    def __init__(self, keys: HeldKeys, space: Workspace, may_commit: Callable[[], bool]) -> None:
        super().__init__(keys, space, PATIENCE_MS)
        self._may_commit = may_commit

    def _prepare(self, *arguments: Any) -> Call[bool]:
        return (yield from super()._prepare(*arguments)) and self._may_commit()


def _leaving_at_pause[T](turn: TransactionTurn, call: Call[T]) -> Call[T]:
    """Run this call, and give up the ``turn`` in the queue as soon as the call pauses. A call
    pauses after a conflict with another writer, for example."""
    with closing(call):
        try:
            step = next(call)
            while True:
                if type(step) is float:
                    turn.leave()
                step = call.send((yield step))
        except StopIteration as done:
            result: T = done.value
            return result


def _to_repeat(step: Any) -> Any:
    """The reply after which a call sends these requests again, with the same tokens. A step
    is a request (a tuple), a list of steps, or a pause or wait, whose reply is None."""
    if type(step) is list:
        return [*map(_to_repeat, step)]
    return _SEND_AGAIN if isinstance(step, tuple) else None
