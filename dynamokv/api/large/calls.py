"""Shadow paging for large entries, the values over 1 MiB: new parts first, and then the head.

Such a value needs several keys, but must change all at once. So a write stores new parts under
fresh names, and then switches to them by one write. An entry has these atomic keys
(``docs/formats/large-entries.md``):

    head    under the entry's own key: names the parts by a random token, and so commits them
    parts   the pieces of the value, in a reserved bucket
    label   beside the parts: the entry's key, the token, and the number of parts
    lease   beside the parts, only during a write: says that the writer may still be at work

A *sweep* lists labels, and deletes the parts of the entries that were replaced. To *extend* parts
is to give them a later expiry. A write has these steps::

    lease -> parts -> pending label -> extend the parts -> head -> label -> end the lease -> sweep

An entry that expires soon needs no pending label or extension. A *pending* label is written
before the head, and is marked by a negative number of parts. In the answer to a read, ``applied``
says that the key has a value. The calls are generators that yield requests, and receive their
replies. The third argument of ``ask`` is a timeout, and None stands for the bucket's.

Rules:
    - Parts never change. So a reader either gets the whole value of one write, or finds a part
      missing. In that case it follows the key's new head, if there is one. Otherwise it deletes the
      broken head, so that ``add`` finds the key free.
    - A head keeps the expiry that it was written with. To change the expiry, ``expire`` writes the
      whole entry again, with new parts. If it changed the parts in place, two concurrent calls
      could leave the head with the expiry of one, and the parts with that of the other. Release
      0.9.0 does change them in place, so a reader extends parts that would expire too early.
    - Until all parts are written, they have a short time to live. So a writer that is killed
      usually leaves nothing behind. Before a writer extends the parts, it writes a pending label,
      by which a sweep can find them.
    - While the lease exists, the parts neither expire nor are swept. So ``commit`` stores the head
      in a transaction that checks the lease. A writer that was paused for too long then fails, and
      the old value stays. A cached function stores its head without that check: the head replaces
      no value, and a head without parts is only a miss.
    - A write that ends before its label is rolled back (``abandoned.py``).
    - If the head of a cache entry never expires, its parts still do, unless reads renew them. The
      reason is that a write of a small value does not notice that it replaces a head. Parts without
      an expiry might then never be deleted.
    - A final label is written after its head, and names the key. So if that key now holds something
      else, the label's parts are garbage, whatever the clocks say, and a sweep deletes them. A
      sweep skips a pending label until its lease has expired, because until then the head may still
      come.
    - A key is swept after each large write. It is also swept after a small write or a delete, if
      the process has seen a head in that key. Other small entries cost no extra request.
    - Parts and labels may be evicted if their head may. A read does not touch the label, so the
      label may be evicted first. The only harm is that replaced parts then wait for their own
      eviction.
    - A sweep that fails does not fail its call, whose write has taken effect.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any, Final
from weakref import WeakKeyDictionary

from xxhash import xxh3_64_hexdigest

from dynamokv import limits
from dynamokv.api.atomic import batches
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.calls import ask
from dynamokv.api.large import heads
from dynamokv.api.large.abandoned import AbandonedParts
from dynamokv.api.large.heads import KINDS, PARTS_BUCKET, Head, head_in
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing.atomic_request import FenceRefusal
from dynamokv.api.plumbing.calls import Call, Key, Scope
from dynamokv.api.plumbing.concurrent_calls import together
from dynamokv.api.plumbing.replies import lacks_room
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.serializers.values import CBOR
from dynamokv.api.transactions.commit import run_step
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.errors import (
    DynamoKVError,
    Indeterminate,
    Overloaded,
    QuorumError,
    SerializationError,
    UsageError,
)
from dynamokv.records.part_names import part_names, sized_token
from dynamokv.util import gil
from dynamokv.util.durations import Duration
from dynamokv.util.logs import get_logger
from dynamokv.wire import messages as m
from dynamokv.wire.messages.atomic import NO_TOKEN, VALUE, Action

type _NamedParts = Sequence[tuple[str, memoryview]]

log = get_logger("dynamokv.large")

UNCOMMITTED_SECONDS: Final = 600.0
"""The first time to live of parts, and a writer's lease: far longer than any write takes."""

UNREAD_SECONDS: Final = 7 * 86400.0
"""The time to live of the parts of a cache entry without an expiry. A read renews the parts once
half of this time is over."""

MARGIN_SECONDS: Final = 5.0
"""Parts outlast their head by this much, because they are written before it."""

EXPIRE_ATTEMPTS_MAX: Final = 32
"""The most attempts to set the expiry of a large entry. An attempt fails only if another write
replaces the entry meanwhile."""

SEEN_MAX: Final = 4096
"""The most keys that one member or client remembers as large. Forgetting a key only postpones a
sweep."""

_PARTS_AT_ONCE: Final = limits.CALLS_AT_ONCE_BYTES // heads.PART_BYTES

_seen: Final[WeakKeyDictionary[Access, set[bytes]]] = WeakKeyDictionary()


class LargeEntries:
    """The large entries of one atomic bucket. Any thread may use it.

    Attributes:
        seen: the storage names (bucket prefix and key) that this member or client has seen with a
            head, in any bucket.
    """

    def __init__(self, session: Access, scope: Scope) -> None:
        self.seen = _seen.setdefault(session, set())
        self._session = session
        self._scope = scope
        parts_bucket = scope.atomic(PARTS_BUCKET, ttl=None, timeout=None)
        self._parts = parts_bucket._replace(serializer=CBOR, ttl_ms=0)

    def whole(self, key: Key, found: m.AtomicDone) -> Call[m.AtomicDone]:
        """Return ``found``, the answer to a read, with the whole value in place of a head. If a
        part is missing, return what the key holds by then."""
        # The first byte of the content says whether it is a head (``KINDS``) or a ``VALUE``.
        while found.content[:1] in KINDS:
            self._note_as_large(key)
            head = head_in(found.content)
            if head and (data := (yield from self._read(key, head, found.expires_ms))):
                return found._replace(content=VALUE + data)
            # Delete the broken head, by a write without content, unless the key has changed.
            found = yield from ask(self._scope, key, None, Action.WRITE, expected=found.version)
            if found.applied:
                yield from self.sweep(key)
                return found._replace(applied=False, version=0, content=b"")
            found = found._replace(applied=bool(found.content))
        return found

    def write[T](
        self,
        key: Key,
        data: bytes,
        ttl: float | None,
        commit: Callable[[bytes], Call[T]],
        stand_in: bytes,
        *,
        is_lasting: bool = False,
    ) -> Call[T]:
        """Store an encoded value, and return the result of ``commit``. Raises as a write does.

        Args:
            commit: is called with the head, and writes it to the key if the write's condition
                holds. If the head may replace a value, this must call the method ``commit``.
            stand_in: the first bytes of the head. An earlier release that knows no parts decodes
                them as the value.
            is_lasting: without a ``ttl``, the parts stay even if nobody reads them.
        """
        head, parts = heads.split(data, gil.urandom(heads.TOKEN_BYTES), is_lasting=is_lasting)
        # The token includes the total size, so that the owner of any one part knows that size.
        token = sized_token(sum(map(len, parts)), head.token)
        head = head._replace(token=token, is_evictable=self._scope.evict)
        named_parts = list(zip(part_names(token, head.parts), parts, strict=True))
        lifetime = _lifetime(head, ttl)
        first_ttl = min(lifetime or UNCOMMITTED_SECONDS, UNCOMMITTED_SECONDS)
        parts_end_ms = self._scope.clock.wall_ms() + lifetime * 1000 if lifetime else 0
        self._note_as_large(key)
        lease = _lease_name(token)
        sent = [lease]  # the keys that a rollback has to delete
        is_head_sent = has_label = False
        try:
            # The lease is written first, so it expires before any part. It is never evicted.
            yield from atomic_calls.write(self._parts.evicting(False), lease, None, ttl=first_ttl)
            for group in _groups(named_parts):
                sent += [name for name, _ in group]
                yield from self._put_parts(group, first_ttl)
            if first_ttl != lifetime:  # the parts have yet to get their full time
                sent += [self.label_name(key, head)]
                yield from self._prepare(key, head, lifetime)
            is_head_sent = True
            outcome = yield from commit(head.content(stand_in))
            with _ignoring_outages():
                yield from self._write_label(key, head, lifetime)
                has_label = True
                yield from atomic_calls.delete(self._parts, lease)
        except DynamoKVError as error:
            if lacks_room(error) and not (is_head_sent and isinstance(error, Indeterminate)):
                # The ring may be full of these parts, or of earlier ones, so delete them at once.
                # That is not safe if the head may have been written.
                with _ignoring_outages():
                    yield from self._delete(sent)
                    yield from self.sweep(key)
            raise
        finally:
            if not has_label:
                self._abandon(
                    sent, first_ttl, partial(self._holds, key, token) if is_head_sent else None
                )
        yield from self.sweep(key)
        # The head's time to live began only at the commit. So after a slow write, the parts would
        # expire before the head.
        found = yield from ask(self._scope, key, None, Action.READ)
        is_current = head_in(found.content) == head
        if is_current and self._needs_renewal(head, found.expires_ms, parts_end_ms):
            yield from self.renew(key, head, found.expires_ms)
        return outcome

    def commit(
        self,
        key: Key,
        content: bytes,
        *,
        version: int,
        ttl_ms: int,
        timeout: Duration | None = None,
        kept_expiry_ms: int | None = None,
    ) -> Call[m.AtomicDone]:
        """Store ``content``, the head that ``write`` has made, if the key has this version.

        Args:
            kept_expiry_ms: if given, the head keeps the expiry of the value that it replaces, and
                is stored only if that expiry is still this one.

        Raises:
            Overloaded: the write's lease has expired. Nothing was written.
        """
        head = head_in(content)
        assert head is not None
        name = self._scope.name(key)
        lease = self._parts.name(_lease_name(head.token))
        budget_ms = self._scope.budget_of(timeout)
        request = m.AtomicRequest(
            id=0,
            version=0,
            budget_ms=budget_ms,
            names=[name],
            action=Action.WRITE,
            content=content,
            expected=version,
            ttl_ms=ttl_ms,
            keeps_expiry=kept_expiry_ms is not None,
            token=NO_TOKEN,
            again=False,
        )

        # The transaction locks the key, checks the lease again, and then commits. A sweep reads the
        # key after the lease has expired. That read sees the head, or aborts the transaction.
        def step(space: Workspace) -> tuple[m.AtomicDone, Workspace]:
            if not space[lease].content:
                raise Overloaded(
                    "the write lease of a large entry expired before the commit, because the write "
                    "took over 10 minutes, or longer than the entry's ttl: nothing was written. "
                    "Repeat the call"
                )
            if kept_expiry_ms is not None and space[name].expires_ms != kept_expiry_ms:
                found, _ = space.decide(request._replace(action=Action.READ))
                return found._replace(applied=False), space
            done, after = space.decide(request)
            if after is not None:
                space.writes[name] = after
            return done, space

        try:
            done, space = yield from run_step(self._scope, budget_ms, step)
        except FenceRefusal:
            raise UsageError(
                f"the bucket {self._scope.bucket!r} has indexes or feeds, which take no large "
                "entry, so nothing was written: use another bucket"
            ) from None
        # The version in ``done`` is provisional.
        return done._replace(version=space.versions[name]) if done.applied else done

    def extend(self, head: Head, expires_ms: int) -> Call[bool]:
        """Let the parts stay at least until ``expires_ms``. Call this before the head gets that
        expiry. Returns whether all parts exist."""
        for names in _groups(part_names(head.token, head.parts)):
            found = yield from together([ask(self._parts, it, None, Action.READ) for it in names])
            parts = zip(names, found, strict=True)
            due = [
                name for name, it in parts if self._needs_renewal(head, expires_ms, it.expires_ms)
            ]
            exist = all(part.applied for part in found)
            if not (exist and (yield from self._touch(due, self._ttl_of_parts(head, expires_ms)))):
                return False
        return True

    def expire(self, key: Key, ttl_ms: int, timeout: Duration | None) -> Call[bool]:
        """Set the expiry of an entry of any size. Returns whether it exists. If the ring has no
        room to write a large entry again, the call deletes an evictable one, and raises
        ``Overloaded`` for any other."""
        scope = self._scope
        began_ms = scope.clock.wall_ms()
        for attempt in range(EXPIRE_ATTEMPTS_MAX):
            # The ring sets the expiry of a small value at once. It sets that of a head only if the
            # request names the head's version, so this request just fetches a head.
            found = yield from ask(scope, key, timeout, Action.TOUCH, expected=0, ttl_ms=ttl_ms)
            if not (head := head_in(found.content)):
                return found.applied
            if not (data := (yield from self._read(key, head, found.expires_ms))):
                yield from self.whole(key, found)  # deletes the head, unless it was replaced
                continue
            if not ttl_ms and not found.expires_ms:
                return True
            # A concurrent call with the same ttl may have won. Its expiry then serves both calls.
            if (
                attempt
                and ttl_ms
                and began_ms <= found.expires_ms - ttl_ms <= scope.clock.wall_ms()
            ):
                return True
            large = LargeEntries(self._session, scope.evicting(head.is_evictable))
            commit = partial(
                large.commit, key, version=found.version, ttl_ms=ttl_ms, timeout=timeout
            )
            stand_in = heads.stand_in_of(found.content)
            write = large.write(
                key, data, ttl_ms / 1000, commit, stand_in, is_lasting=head.is_lasting
            )
            try:
                if (yield from write).applied:
                    return True
            except Overloaded as error:
                if not (error.no_room and head.is_evictable):
                    raise
                # A cache has no room for the second copy, so evict the entry: a write without
                # content deletes it. The next attempt finds the key empty, unless it was replaced.
                yield from ask(scope, key, timeout, Action.WRITE, expected=found.version)
                yield from self.sweep(key)
        raise Overloaded(
            f"other writers replaced a large entry during each of {EXPIRE_ATTEMPTS_MAX} "
            "attempts to set its expiry: nothing was changed. Repeat the call"
        )

    def renew(self, key: Key, head: Head, expires_ms: int) -> Call[None]:
        """Let the parts stay for as long as a head that has this expiry."""
        seconds = self._ttl_of_parts(head, expires_ms)
        if (yield from self._touch(part_names(head.token, head.parts), seconds)):
            with _ignoring_outages():
                yield from self._write_label(key, head, seconds)

    def sweep_seen(self, keys: Iterable[Key]) -> Call[None]:
        """After a small write or a delete: sweep those of the keys that were large."""
        for key in keys:
            if (name := self._scope.name(key)) in self.seen:
                self.seen.discard(name)
                yield from self.sweep(key)

    def sweep(self, key: Key | None = None) -> Call[None]:
        """Delete the parts that this key no longer uses. Default: those of all keys."""
        pages = Pages(self._parts, self._label_prefix(key))
        with _ignoring_outages():
            while not pages.over:
                labels = yield from batches.page_of_items(self._parts, pages, self._session)
                for label, (entry_key, token, parts) in labels:
                    is_pending = parts < 0
                    lease = _lease_name(token)
                    if is_pending and (yield from atomic_calls.exists(self._parts, lease)):
                        continue
                    if not (yield from self._holds(entry_key, token)):
                        yield from self._delete(part_names(token, abs(parts)))
                        yield from self._delete([label])

    def are_more_than(self, count: int) -> Call[bool]:
        """Whether a sweep of all keys would have to check more than ``count`` labels."""
        pages = Pages(self._parts, self._label_prefix(None))
        while count >= 0 and not pages.over:
            count -= len((yield from pages.names(self._session)))
        return count < 0

    def _prepare(self, key: Key, head: Head, seconds: float | None) -> Call[None]:
        """Give the parts their full time to live, under a pending label."""
        scope = self._parts.evicting(head.is_evictable)
        # A negative count marks the label as pending.
        pending = [key, head.token, -head.parts]
        yield from atomic_calls.write(scope, self.label_name(key, head), pending, ttl=seconds)
        if not (yield from self._touch(part_names(head.token, head.parts), seconds)):
            error = Overloaded(
                "a part of a large entry expired or was evicted before all were stored: nothing "
                "was written. Repeat the call"
            )
            # An evictable part was probably lost to a full ring. ``no_room`` reports that, and
            # makes ``write`` delete the other parts at once.
            error.no_room = head.is_evictable
            raise error

    def _touch(self, names: Sequence[str], seconds: float | None) -> Call[bool]:
        """Set the time to live of parts. Returns whether all of them exist."""
        for group in _groups(names):
            touches = [atomic_calls.touch(self._parts, it, seconds, None) for it in group]
            if not all((yield from together(touches))):
                return False
        return True

    def _ttl_of_parts(self, head: Head, expires_ms: int) -> float | None:
        """The time to live of the parts of a head that has this expiry."""
        left = max(expires_ms - self._scope.clock.wall_ms(), 1) / 1000
        return _lifetime(head, left if expires_ms else None)

    def _put_parts(self, parts: _NamedParts, seconds: float | None) -> Call[None]:
        scope = self._parts.evicting(self._scope.evict)
        items = [(name, bytes(part)) for name, part in parts]
        try:
            (yield from batches.batch_put(scope, items, seconds, None)).raise_for_errors()
        except UsageError as veto:
            if not lacks_room(veto):
                raise
            # An owner has no room for the whole entry, which is no mistake of the caller.
            error = Overloaded(str(veto))
            error.no_room = True
            raise error from None

    def _abandon(
        self, names: list[str], seconds: float, are_used: Callable[[], Call[bool]] | None
    ) -> None:
        """Roll a write back in the background: delete the keys ``names``, and retry for up to
        ``seconds``. If the write's head was sent, the keys stay if ``are_used`` finds that head
        stored."""
        with suppress(DynamoKVError):  # The handle is closed.
            scheduler = self._session.scheduler()
            AbandonedParts(scheduler, self._parts, names, seconds, are_used).delete_soon()

    def _holds(self, key: Key, token: bytes) -> Call[bool]:
        """Whether a key holds the head with this token."""
        head = head_in((yield from ask(self._scope, key, None, Action.READ)).content)
        return head is not None and head.token == token

    def _read(self, key: Key, head: Head, expires_ms: int) -> Call[bytes | None]:
        """The encoded value, or None if a part is missing or wrong."""
        found: list[m.AtomicDone] = []
        for names in _groups(part_names(head.token, head.parts)):
            found += yield from together([ask(self._parts, it, None, Action.READ) for it in names])
            if not all(part.applied for part in found):
                return None
        try:
            parts = [atomic_calls.decode(self._parts, part.content) for part in found]
        except SerializationError:
            return None
        data = head.joined(parts) if all(type(part) is bytes for part in parts) else None
        if data and any(self._needs_renewal(head, expires_ms, part.expires_ms) for part in found):
            with _ignoring_outages():
                yield from self.renew(key, head, expires_ms)
        return data

    def _needs_renewal(self, head: Head, expires_ms: int, part_expires_ms: float) -> bool:
        """Whether a part expires too early for a head with this expiry. 0 is "never"."""
        if not part_expires_ms or (not expires_ms and head.is_lasting):
            return bool(part_expires_ms)
        half_unread_ms = UNREAD_SECONDS * 1000 / 2
        return part_expires_ms < (expires_ms or self._scope.clock.wall_ms() + half_unread_ms)

    def _write_label(self, key: Key, head: Head, seconds: float | None) -> Call[Any]:
        name = self.label_name(key, head)
        scope = self._parts.evicting(head.is_evictable)
        return atomic_calls.write(scope, name, [key, head.token, head.parts], ttl=seconds)

    def label_name(self, key: Key, head: Head) -> str:
        """The key of the label of an entry, in the bucket of the parts."""
        return self._label_prefix(key) + head.token.hex()

    def _label_prefix(self, key: Key | None) -> str:
        of_key = "" if key is None else f"{xxh3_64_hexdigest(self._scope.name(key))}:"
        return f"label:{xxh3_64_hexdigest(self._scope.prefix)}:{of_key}"

    def _delete(self, names: Sequence[Key]) -> Call[None]:
        for group in _groups(names):
            (yield from batches.batch_delete(self._parts, group, None)).raise_for_errors()

    def _note_as_large(self, key: Key) -> None:
        if len(self.seen) >= SEEN_MAX:
            self.seen.clear()
        self.seen.add(self._scope.name(key))


def _lease_name(token: bytes) -> str:
    return f"lease:{token.hex()}"


def _lifetime(head: Head, ttl: float | None) -> float | None:
    """The time to live of the parts of a head whose own time to live is ``ttl``."""
    if ttl:
        return ttl + MARGIN_SECONDS
    return None if head.is_lasting else UNREAD_SECONDS


def _groups[T](parts: Sequence[T]) -> list[Sequence[T]]:
    """Split parts into groups of as many as a process sends at once. Further requests would only
    wait, and time out."""
    return [parts[at : at + _PARTS_AT_ONCE] for at in range(0, len(parts), _PARTS_AT_ONCE)]


@contextmanager
def _ignoring_outages() -> Iterator[None]:
    """A failure of the ring ends the block, and is logged."""
    try:
        yield
    except (QuorumError, Overloaded) as error:
        log.info("the parts of a large entry are left to a later call, or to expire: %s", error)
