"""The workspace of one attempt of a transaction: private copies of the keys that it has used.

The function of a transaction must see its own writes, but nobody else may see them before the
commit. So it writes to copies. Its requests are applied by ``decide``, the same function that the
owners use, so each kind of write is implemented once. A copy never expires: only the ring decides
on expiry.

A *step* is a plain function that uses ``workspace[name]``. If that key is not read yet, the step is
aborted, the key is read, and the step runs again. Threads and tasks may share a workspace, because
each step runs under its lock, and waits for nothing.

The commit first *holds* each written key: it locks the key by storing an *intent* in it, with the
old and the new value.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from math import inf
from typing import TYPE_CHECKING

from dynamokv import errors, limits
from dynamokv.api.plumbing.atomic_batch import PLAIN
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.held_keys import HeldKeys, is_held
from dynamokv.api.plumbing.turns import Turn
from dynamokv.protocol.extensions.paxos.decision import decide
from dynamokv.records.intents import intent_in
from dynamokv.records.registers import Register
from dynamokv.util.classes import NamedTuple, constructor
from dynamokv.wire.messages.atomic import (
    ANY_VERSION,
    READ,
    WRITE,
    Action,
    AtomicDone,
    AtomicRequest,
)

if TYPE_CHECKING:
    from dynamokv.api.feeds.queues import Feed


# Faster constructors, because these objects are made for each key of a transaction. The first field
# of an ``AtomicDone`` is the id of its request, which is 0 for an answer that is made here.
_new_done = constructor(AtomicDone)
_new_register = constructor(Register)


class KeyCopy(NamedTuple):
    """The state of a key. After a write, the version is provisional until the commit.

    Attributes:
        version, content: the version and the bytes of the key's value. The content is empty if the
            key has no value.
        expires_ms: the wall time at which it expires; 0 for never.
        ttl_ms: the time to live that this attempt has set, or 0. It starts to run when the commit
            holds the key, so ``expires_ms`` is then only an estimate.
    """

    version: int = 0
    content: bytes = b""
    expires_ms: int = 0
    ttl_ms: int = 0

    @classmethod
    def found_by(cls, read: AtomicDone) -> KeyCopy:
        """The state that a read of the ring has found."""
        return cls(read.version, read.content, read.expires_ms)


class Unread(Exception):
    """The key with this name has no copy yet."""


class Workspace:
    """The read set and the write set of one attempt, by storage name.

    Attributes:
        named: the keys that the transaction's function has asked for. The workspace may also have
            keys that were used to maintain indexes.
        replaced: used if the writes of several callers share one commit. For each key, it has the
            intermediate states that a later write in that commit has replaced.
        versions: after the commit, the real version of each new value.
        catalog_versions: for each bucket's name, the version of the catalog (its list of indexes
            and feeds) that the writes have used. Owners refuse a hold that names an outdated
            version, with ``Cause.INDEXED``: see ``note_catalog``.
        feeds: for each item, the feeds to which the commit adds that item's change.
        makes_copies: the commit copies existing items into a new feed. It changes none of the items
            in ``feeds``, and adds their present values to the feeds.
        primary, commit_token: in a write with a ``request`` id, the key whose commit has to decide
            the transaction, and the token of that commit. Otherwise both are empty.
        reservation: the id of the attempt, if it has reserved ``primary`` before reading it.
        on_primary_held: gets the real version of ``primary``, before any other key is held.
    """

    def __init__(self, keys: HeldKeys) -> None:
        self._keys = keys
        self._is_open = True
        self._lock = threading.RLock()
        self.named: set[bytes] = set()
        self.reads: dict[bytes, KeyCopy] = {}
        self.writes: dict[bytes, KeyCopy] = {}
        self.replaced: dict[bytes, list[KeyCopy]] = {}
        self.versions: dict[bytes, int] = {}
        self.catalog_versions: dict[bytes, int] = {}
        self.feeds: dict[bytes, list[Feed]] = {}
        self.makes_copies = False
        self.primary = self.commit_token = self.reservation = b""
        self.on_primary_held: Callable[[int], None] | None = None

    def __getitem__(self, name: bytes) -> KeyCopy:
        """What this attempt sees of a key. Only a step of ``run`` may ask."""
        if (copy := self.writes.get(name) or self.reads.get(name)) is None:
            raise Unread(name)
        return copy

    def states_of(self, name: bytes) -> list[KeyCopy]:
        """The states of a key that was read and written, from the first to the last."""
        return [self.reads[name], *self.replaced.get(name, ()), self.writes[name]]

    def version_of(self, name: bytes, provisional: int) -> int:
        """The real version of a new value, once its key is held. The hold returns the version of
        the key's last value. The values in ``replaced`` get the numbers just below that version.
        """
        return self.versions[name] - (self.writes[name].version - provisional)

    def run[T](self, step: Callable[[], T]) -> Call[T]:
        """Repeat a step until all keys that it asks for are read. The step must do all its reads
        before its first write. It is then atomic among the concurrent calls of the transaction."""
        name = b""
        fetched = None
        while True:
            with self._lock:
                if not self._is_open:
                    raise errors.UsageError(
                        "this transaction has ended: use tx and its buckets only until the "
                        "function returns"
                    )
                if fetched is not None:
                    self.reads.setdefault(name, KeyCopy.found_by(fetched))
                try:
                    return step()
                except Unread as miss:
                    [name] = miss.args
            fetched = yield from self._read(name)

    def in_order[T](self, name: bytes, write: Call[T]) -> Call[T]:
        """Make a write after this attempt's earlier writes of the same key. An earlier write may
        still be waiting to read the key, and a put, which needs no read, would otherwise overtake
        it.
        """
        keys = self._keys

        def capped(seconds: float) -> float:
            if (left := keys.until - keys.now()) <= 0:
                raise errors.Overloaded(keys.too_late)
            return min(seconds, left)

        # A place in this workspace's queue for the key. ``enter`` is true if nobody is ahead.
        # ``wait`` gets unlimited patience with the write ahead, but ``capped`` keeps the deadline.
        turn = Turn(self, name)
        try:
            if not turn.enter():
                yield from turn.wait(inf, capped)
            return (yield from write)
        finally:
            turn.leave()

    def read_all(self, names: list[bytes]) -> Call[dict[bytes, errors.DynamoKVError]]:
        """Read the keys in ``names`` that have no copy yet, in one batch. Returns the error for
        each key whose read failed. Keys that another transaction holds, and keys beyond
        ``TRANSACTION_KEYS_MAX``, stay unread until ``run`` needs them.
        """
        with self._lock:
            unread = [it for it in names if it not in self.reads and it not in self.writes]
        wanted = unread[: limits.TRANSACTION_KEYS_MAX] if self._is_open else []
        # ``PLAIN`` stands for a call without content, condition or time to live.
        answers = yield from self._keys.send_all(dict.fromkeys(wanted, PLAIN), Action.READ)
        failed = {}
        with self._lock:
            for name, answer in zip(wanted, answers, strict=True):
                if not isinstance(answer, AtomicDone):
                    if not is_held(answer):
                        failed[name] = answer
                elif self._is_open:
                    self.reads.setdefault(name, KeyCopy.found_by(answer))
        return failed

    def close(self) -> None:
        """End the attempt's function. No further step runs."""
        with self._lock:
            self._is_open = False

    def check_size(self) -> None:
        """Raise if the function has named too many keys, or has written too much to them."""
        if len(self.named) > limits.TRANSACTION_KEYS_MAX:
            raise errors.UsageError(
                f"a transaction may use {limits.TRANSACTION_KEYS_MAX} keys, so nothing was "
                "written: split it into several"
            )
        size = 0
        for name in self.named & self.writes.keys():
            size += len(self.writes[name].content)
        if size > limits.TRANSACTION_BYTES_MAX:
            raise errors.ValueTooLarge(
                f"the transaction writes {size:,} bytes, the limit is "
                f"{limits.TRANSACTION_BYTES_MAX:,}, so nothing was written: split it into several"
            )

    def is_outdated_by(self, request: AtomicRequest) -> bool:
        """Whether this request to the ring would change a key that the attempt has read."""
        # The actions above ``HOLD``, commits and releases, only finish what a hold has announced.
        if (read := self.reads.get(request.names[0])) is None or request.action > Action.HOLD:
            return False
        if request.action == Action.HOLD:
            intent = intent_in(request.content)
            assert intent is not None
            # ``new`` is None in the intent of a key whose value stays as it is.
            return intent.new is not None or intent.new_expires_ms != intent.old_expires_ms
        try:
            return self._decided(read, request)[1] not in (None, read)
        except errors.UsageError:
            return False  # the ring refuses it too

    def note_catalog(self, bucket: bytes, version: int) -> None:
        """Note that a write has used this version of the bucket's catalog (its indexes and feeds).
        0 means that the writer knows of no *fence* for the bucket.

        The fence is the lowest catalog version that the owners accept. The commit sends the oldest
        version that its writes have used, and the owners compare that with the fence. A bucket with
        a fence refuses 0, and a bucket without a fence accepts only 0. If the writes have used both
        0 and another version, some of them are outdated. The commit then names 1, which is refused
        in either case: it is not 0, and the fence of an index or a feed is at least a timestamp.
        """
        noted = self.catalog_versions.setdefault(bucket, version)
        if noted != version:
            self.catalog_versions[bucket] = min(noted, version) or 1

    def decide(self, request: AtomicRequest) -> tuple[AtomicDone, KeyCopy | None]:
        """The answer to a request, and the new state of its key, if it gets one."""
        self.named.add(name := request.names[0])
        if len(self.named) > limits.TRANSACTION_KEYS_MAX:
            self.check_size()
        if request.action == READ:
            version, content, expires_ms, _ = self[name]
            return _new_done(0, bool(content), version if content else 0, content, expires_ms), None
        is_put = request.action == WRITE and request.content and not request.keeps_expiry
        # A put without a condition needs no read of its key.
        is_blind = is_put and request.expected == ANY_VERSION
        is_known = name in self.reads or name in self.writes
        before = KeyCopy() if is_blind and not is_known else self[name]
        return self._decided(before, request)

    def _decided(
        self, before: KeyCopy, request: AtomicRequest
    ) -> tuple[AtomicDone, KeyCopy | None]:
        """Apply a request to a copy. Returns the answer, and the new copy or None for no change."""
        register = _new_register(
            ballot=b"",
            version=before.version,
            expires_ms=before.expires_ms,
            crowded_ms=0,
            applied=b"",
            content=before.content,
        )
        # At the time 0, nothing has expired. The real expiry of a write is computed below.
        try:
            outcome, changed = decide(register, request, before.version + 1, wall_ms=0)
        except ValueError as error:
            raise errors.UsageError(str(error)) from None
        if changed is None:
            return outcome.reply(0), None
        ttl_ms = request.ttl_ms if changed.content else 0
        expires_ms = ttl_ms and self._keys.scope.clock.wall_ms() + ttl_ms
        if request.keeps_expiry and before.content and changed.content:
            expires_ms = before.expires_ms
            ttl_ms = before.ttl_ms
        after = KeyCopy(changed.version, changed.content, expires_ms, ttl_ms)
        return _new_done(0, outcome.applied, outcome.version, outcome.content, expires_ms), after

    def _read(self, name: bytes) -> Call[AtomicDone]:
        """Read a key from the ring. If a transaction holds it, wait until it is free."""
        try:
            return (yield from self._keys.send(name, Action.READ))
        except errors.Overloaded as error:
            if not is_held(error):
                raise
        return (yield from self._keys.wait_for(name, until_free=True))
