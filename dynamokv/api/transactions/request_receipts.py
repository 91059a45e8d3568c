"""Idempotency keys: a write with a ``request`` id is applied once, and leaves a *receipt*.

The ring recognises a retry by the *token* of its write, but a key remembers only the tokens of its
last few writes. So on a busy key, a retry would be applied again. The receipt is therefore an
expiring key of its own, which is written in one transaction with the write. It holds the answer to
give if the call is repeated, and a digest of the call (``docs/formats/atomic.md``).

Rules:
    - A call with the same id but another digest is refused. If it were taken for a repeat, it would
      silently do nothing.
    - A write whose condition does not hold leaves a receipt too, or its repeat might be applied. A
      write that raises leaves none.
    - The written key still remembers the token, which is a hash of the id. That is for clients of
      the previous release, which know no receipts, and store and look for only the token.
    - The receipt of a delete is marked, so that a ring stores it even if it is out of space
      (``records/receipts.py``).
    - The token is looked up before the receipt. In the other order, a write could commit between
      the two reads. Its token would be found without its receipt, and its digest go unchecked.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Any, Final

import cbor2

from dynamokv import errors, limits
from dynamokv.api.atomic import calls
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.api.plumbing.held_keys import HeldKeys
from dynamokv.api.plumbing.key_errors import describe_key
from dynamokv.api.serializers.values import CBOR, TypedSerializer
from dynamokv.api.transactions.workspace import KeyCopy, Workspace
from dynamokv.causality.hlc import wall_ms_of
from dynamokv.protocol.extensions.paxos.decision import REFUSED
from dynamokv.records import evictable
from dynamokv.records.intents import Release
from dynamokv.records.keys import RECEIPT_BUCKET, atomic_name
from dynamokv.wire.messages.atomic import (
    ANY_VERSION,
    VALUE,
    Action,
    AtomicDone,
    AtomicRequest,
    integer,
    integer_in,
)

REMEMBERED_MS: Final = 600_000
"""How long an id is remembered: as long as DynamoDB remembers a ``ClientRequestToken``."""

_TTL_MS: Final = REMEMBERED_MS + limits.CLOCK_DRIFT_MAX_MS
"""The lifetime of a receipt. The clock that judges its expiry may be ahead of its writer's."""

_HASH_BYTES: Final = 16


class RequestReceipt:
    """The receipt of one write, whose token is the hash of its ``request`` id.

    Each attempt of the write's transaction calls ``first_answer``. If there is none, it applies the
    write to its workspace (``space``), and calls ``add_token`` and ``add_to``. The workspace's
    ``primary`` is the key that the commit locks (*holds*) first, and whose commit decides the
    transaction.
    """

    def __init__(self, scope: Scope, request: AtomicRequest) -> None:
        self._clock = scope.clock
        self._request = request
        self._key_name = request.names[0]
        self._receipt_name = atomic_name(
            RECEIPT_BUCKET, _hash(request.token + self._key_name).hex().encode()
        )
        call = [request.action, request.expected, request.ttl_ms, _value_of(scope, request)]
        self._digest = _hash(cbor2.dumps(call, canonical=True))

    def first_answer(self, keys: HeldKeys) -> Call[AtomicDone | None]:
        """What an earlier write with this id was told, if there was one. Raises ``UsageError`` if
        that write had the same id but other arguments.
        """
        # Ask the key whether it remembers the token. A ``RELEASE`` with an empty transaction id
        # serves for that: it changes nothing, and its answer has what the key remembers.
        kept = yield from keys.send(
            self._key_name, Action.RELEASE, b"", Release.UNDO.value, token=self._request.token
        )
        receipt = yield from keys.send(self._receipt_name, Action.READ, waits=True)
        if receipt.applied:  # for a read, this means that the key has a value
            stored: Any = CBOR.loads(receipt.content[len(VALUE) :])
            digest, version, number, *_ = stored
            if digest != self._digest:
                raise errors.UsageError(
                    f"this request id was used for another call of {describe_key(self._key_name)} "
                    "within the last ten minutes, so nothing was written: give each operation an "
                    "id of its own, and retry it with the same arguments"
                )
            return self._answer(version, number)
        # A key drops old tokens only when it is written, so the token's age must be checked here.
        if kept.applied and self._clock.wall_ms() - wall_ms_of(kept.version) < REMEMBERED_MS:
            return self._answer(kept.version, integer_in(kept.content))
        return None

    def add_token(self, space: Workspace) -> None:
        """Let the key remember the token, if this attempt changes it."""
        if self._key_name in space.writes:
            space.primary = self._key_name
            space.commit_token = self._request.token

    def add_to(self, space: Workspace, done: AtomicDone) -> None:
        """Let an attempt write the receipt for its answer, provided that there still is none."""
        # The receipt counts as read and missing, so the commit fails if it exists.
        space.reads[self._receipt_name] = KeyCopy()
        if not done.applied:
            space.writes[self._receipt_name] = self._stored(version=0, number=REFUSED)
            # Naming a primary forces a commit in two phases. If the ring is out of space, the
            # caller then gets a definite refusal, and not an unknown outcome.
            space.primary = self._receipt_name
            return
        number = integer_in(done.content) if self._request.action == Action.INCREMENT else 0

        def note_version(version: int) -> None:
            space.writes[self._receipt_name] = self._stored(version, number)

        # The version is provisional until the key is held, which happens first.
        note_version(done.version)
        space.on_primary_held = note_version

    def _stored(self, version: int, number: int) -> KeyCopy:
        delete_mark = [] if self._request.content else [True]  # only a delete has no content
        content = VALUE + CBOR.dumps([self._digest, version, number, *delete_mark])
        # The version is provisional. It only has to differ from the 0 of the missing key.
        return KeyCopy(version=1, content=content, ttl_ms=_TTL_MS)

    def _answer(self, version: int, number: int) -> AtomicDone:
        """``number`` is the result of an increment, or ``REFUSED`` if a condition did not hold. No
        increment can result in ``REFUSED``."""
        if number == REFUSED:
            return AtomicDone(id=0, applied=False, version=0, content=b"", expires_ms=0)
        is_increment = self._request.action == Action.INCREMENT
        content = integer(number) if is_increment else self._request.content
        return AtomicDone(id=0, applied=True, version=version, content=content, expires_ms=0)


def _value_of(scope: Scope, request: AtomicRequest) -> object:
    """The request's content, in the form that goes into the digest. The default serializer writes a
    set in an order that differs between processes, so its values are decoded, to be encoded in
    canonical form.
    """
    serializer = scope.serializer
    inner = serializer.inner if type(serializer) is TypedSerializer else serializer
    content = request.content
    is_value = request.action == Action.WRITE and content.startswith((VALUE, evictable.VALUE))
    # In a typed bucket, the first call also writes the stored fields that the class does not
    # declare. A retry finds another version of the key, and so lacks these fields. Leave them out,
    # so that both calls have the same digest.
    if is_value and request.expected != ANY_VERSION and calls.unknown_of(scope, content):
        content = calls.encode(scope, calls.decode(scope, content))
    if is_value and inner is CBOR:
        return [CBOR.loads(content[len(VALUE) :])]
    return content


def _hash(data: bytes) -> bytes:
    return sha256(data).digest()[:_HASH_BYTES]
