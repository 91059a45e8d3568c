"""The rewrite of one key, beside the application's own writes.

An atomic key is written by compare-and-set. An ordinary key has no such write: a concurrent one
becomes a sibling, and the rewritten old value may be the newer of the two. So the key is read
again, and if it has such siblings, they take the place of the rewritten value.

Rules:
    - A key whose stored form is right already is only read. So a repeated rewrite is cheap, and
      wakes no watcher.
    - A key keeps its exact expiry, and whether it may be evicted, whatever the bucket object says.
    - A key that is deleted or expires meanwhile stays so.
"""

from __future__ import annotations

from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic.updates import Attempts
from dynamokv.api.plumbing import calls, updates
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.replies import receipt_in
from dynamokv.api.plumbing.sessions.access import Access
from dynamokv.api.rewrites.forms import NewForms, is_same
from dynamokv.api.serializers.values import decode_value
from dynamokv.api.typed.revisions import revised, unknown_in
from dynamokv.causality.vector_clock import Dot
from dynamokv.records import evictable
from dynamokv.records.set_values import SET_HEADER


class AtomicRewrite:
    """That of one atomic key, which is given as it is stored."""

    def __init__(self, session: Access, scope: Scope, forms: NewForms, key: bytes) -> None:
        self._session = session
        self._scope = scope
        self._untyped = scope.untyped()
        self._forms = forms
        self._key = key

    def run(self) -> Call[bool]:
        """Whether the key was written. It may be run again after an error."""
        attempts = Attempts(self._session.connection, self._scope, self._key, None)
        return attempts.run(self._change, ttl_ms=0)

    def _change(self, content: bytes) -> tuple[bytes | None, bool]:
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
    """That of one ordinary key, which is given as it is stored."""

    def __init__(self, scope: Scope, forms: NewForms, key: bytes) -> None:
        self._scope = scope
        self._untyped = scope.untyped()
        self._forms = forms
        self._key = key
        # The value of its last request, which may have failed; empty for a delete.
        self._written: bytes | None = None
        self._is_own: dict[Dot, bool] = {}  # for each version that it has read

    def run(self) -> Call[bool]:
        """Whether the key was written. It may be run again after an error."""
        scope = self._scope
        while True:
            versions, context = yield from updates.versions_of(scope, self._key)
            for version in versions:
                self._is_own.setdefault(version.dot, version.value == self._written)
            if not (others := [it for it in versions if not self._is_own[it.dot]]):
                return bool(self._written)
            has_raced = len(others) < len(versions)
            shown = calls.shown_versions(scope, others, scope.clock.wall_ms())
            if not shown and has_raced:
                self._written = b""
                yield from calls.delete(calls.writing(scope), self._key, context)
                continue
            if not shown or any(it.value.startswith(SET_HEADER) for it in shown):
                return False
            stored = [it.value for it in shown]
            plain = self._forms.plain_of(self._resolved(stored, context))
            is_alone = len(stored) == 1 and not has_raced
            if is_alone and is_same(plain, decode_value(stored[0], self._untyped.serializer)):
                return bool(self._written)
            target = self._untyped.evicting(stored[0].startswith(evictable.HEADER))
            yield from self._write(target, plain, calls.last_expiry_ms(shown), context)

    def _resolved(self, stored: list[bytes], context: bytes) -> object:
        """The value that a read shows for these siblings, with their unknown fields."""
        scope = self._scope
        values = [decode_value(it, scope.serializer) for it in stored]
        unknown = unknown_in(scope.serializer, stored, values, scope.resolver)
        value = scope.show(scope.name(self._key), values, context)
        if unknown:
            unknown.prefer(value)
        return revised(value, unknown)

    def _write(self, target: Scope, plain: object, expires_ms: int, context: bytes) -> Call[None]:
        options = calls.writing(target)._replace(
            ttl_ms=0, expires_ms=expires_ms, keeps_expiry=bool(expires_ms)
        )
        request = calls.put_request(options, self._key, plain, context)
        [self._written] = request.values
        reply = yield from calls.write(target, request.names, request)
        receipt_in(reply, 0.0, request)  # raises for a failure
