"""The rewrite of one key in its new form (``forms.py``), while the application may write it too.

An atomic key is written by compare-and-set. An ordinary key has no conditional write, so a
concurrent write of the application becomes a sibling of the rewritten value, and must win over it.
The rewritten version therefore keeps the timestamp of the version that it replaces. The concurrent
write is then the newer sibling, so the resolver ``latest`` always shows it. ``for_rewrite`` marks
the context of the write to ask for that.

``scope`` has the bucket's settings, including its class (``type=``). Its ``untyped`` copy reads and
writes plain dicts and lists. *Unknown* fields are stored fields that the class lacks, and
``revised`` attaches them to a value, so that they are written again.

Rules:
    - A key whose stored form is right already is only read. So a repeated rewrite is cheap, and
      wakes no watcher.
    - A key keeps its exact expiry, and is evictable afterwards only if it was before, whatever
      ``ttl`` and ``evict`` the bucket object has.
    - A key that is deleted or expires meanwhile is not brought back.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from dynamokv import errors
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.updates import Attempts
from dynamokv.api.plumbing import calls, updates
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.rewrites.forms import NewForms, is_same
from dynamokv.api.serializers.values import decode_value
from dynamokv.api.typed.revisions import revised, unknown_in
from dynamokv.causality.vector_clock import Version
from dynamokv.records import evictable
from dynamokv.records.context import for_rewrite
from dynamokv.records.set_values import SET_HEADER

WRITES_MAX: Final = 16
"""The most times that a rewrite writes one ordinary key. Several writes may be needed, because a
concurrent ``update`` wins, and brings back the old fields that it has read."""


class AtomicRewrite:
    """The rewrite of one atomic key. ``key`` is in its stored form."""

    def __init__(self, session: Access, scope: Scope, forms: NewForms, key: bytes) -> None:
        self._session = session
        self._scope = scope
        self._untyped = scope.untyped()
        self._forms = forms
        self._key = key

    def run(self) -> Call[bool]:
        """Whether the key was written. It may be run again after an error."""
        attempts = Attempts(self._session.connection, self._scope, self._key, None)
        # The write of an existing key keeps its expiry: the time to live is only for a new key.
        return attempts.run(self._change, ttl_ms=0)

    def _change(self, content: bytes) -> tuple[bytes | None, bool]:
        """Returns a pair: the key's new content, or None to leave the key alone; and whether the
        key is written, which becomes the result of ``run``."""
        if not content:
            return None, False
        value = atomic_calls.decode(self._scope, content)
        unknown = atomic_calls.unknown_of(self._scope, content, value)
        plain = self._forms.plain_of(revised(value, unknown))
        if is_same(plain, atomic_calls.decode(self._untyped, content)):
            return None, False
        target = self._untyped.evicting(content.startswith(evictable.VALUE))
        return atomic_calls.encode(target, plain), True


class OrdinaryRewrite:
    """The rewrite of one ordinary key. ``key`` is in its stored form."""

    def __init__(self, scope: Scope, forms: NewForms, key: bytes) -> None:
        self._scope = scope
        self._untyped = scope.untyped()
        self._forms = forms
        self._key = key
        self._has_written = False

    def run(self) -> Call[bool]:
        """Whether the key was written. It may be run again after an error."""
        for _ in range(WRITES_MAX):
            versions, context = yield from updates.versions_of(self._scope, self._key)
            if (write := self._write_for(versions, for_rewrite(context))) is None:
                return self._has_written
            try:
                with suppress(errors.TooManySiblings):  # concurrent writes, which are read next
                    yield from write
                    self._has_written = True
            except errors.InvalidContext:  # an older member does not know ``for_rewrite``'s mark
                raise errors.UpgradeRequired(
                    "rewrite() of an ordinary bucket needs this release on every member: upgrade "
                    "the others, and call it again"
                ) from None
        raise errors.Overloaded(
            f"concurrent writes have brought back the old form of the key {self._key!r:.80} "
            f"{WRITES_MAX} times: call rewrite() again, once all processes have the new class and "
            "the key is less busy"
        )

    def _write_for(self, versions: list[Version], token: bytes) -> Call[object] | None:
        """The write that leaves only the newest of these versions, in its new form. None if the key
        needs no write, or is a set of ``kv.sets``. ``versions`` has the newest first, and ``token``
        is the context for the write."""
        scope = self._scope
        wall_ms = scope.clock.wall_ms()
        alive = [it for it in versions if it.alive(wall_ms)]
        if not alive or any(it.value.startswith(SET_HEADER) for it in alive):
            return None
        newest = versions[0]
        if newest is not alive[0]:  # a delete or an expiry hides the others
            return calls.delete(calls.writing(scope), self._key, token)
        value = decode_value(newest.value, scope.serializer)
        unknown = unknown_in(scope.serializer, [newest.value], [value])
        plain = self._forms.plain_of(revised(value, unknown))
        # Siblings may have an old form, until a write of this call has replaced them.
        is_settled = len(alive) == 1 or self._has_written
        if is_settled and is_same(plain, decode_value(newest.value, self._untyped.serializer)):
            return None
        target = self._untyped.evicting(newest.value.startswith(evictable.HEADER))
        options = calls.writing(target)._replace(
            ttl_ms=0, expires_ms=newest.expires_ms, keeps_expiry=bool(newest.expires_ms)
        )
        return calls.put(options, self._key, plain, token)
