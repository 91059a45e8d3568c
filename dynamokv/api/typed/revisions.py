"""Writes that revise what was read: they keep the stored fields that the bucket's class lacks.

During a deploy, an old class may read a value to which a new class has added a field. If it wrote
back only what it knows, that field would be lost. So these writes keep it: ``update``,
``compare_and_set``, a put with a context, and a put in a transaction that has read the key. Any
other put replaces the whole value, and reads nothing. This module needs no pydantic, so that every
bucket may import it.

Rule: a write with a version or context needs the stored form that was read. The bucket object
remembers its last reads, so that the usual pair of read and write sends no further request.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, TypeGuard

from dynamokv import errors, limits
from dynamokv.api.serializers.values import CBOR, Revision, TypedSerializer
from dynamokv.api.siblings.resolvers import Resolver, latest, merge, union
from dynamokv.ports import Serializer
from dynamokv.util.interrupts import ignoring

if TYPE_CHECKING:
    from dynamokv.api.typed.unknown_fields import KeptFields

RECENT_READS_MAX: Final = 64
RECENT_BYTES_MAX: Final = 16 * limits.KiB
"""A bucket object remembers up to 64 reads of up to 16 KiB each, so 1 MiB in all. A larger value is
read again, which takes less time than converting it does anyway.
"""


def may_lack_fields(serializer: Serializer) -> TypeGuard[TypedSerializer]:
    """Whether this is the serializer of a type that contains classes."""
    return type(serializer) is TypedSerializer and serializer.value_type.has_fields


def remember(typed: TypedSerializer, name: bytes, token: int | bytes, stored: list[bytes]) -> None:
    """Note the stored values that a read has found in the key with the storage name ``name``.
    ``token`` is the version or the context of that read."""
    if sum(map(len, stored)) <= RECENT_BYTES_MAX:
        if len(typed.recent) >= RECENT_READS_MAX:
            typed.recent.clear()  # one step, which is safe among threads
        typed.recent[name, token] = stored


def unknown_in(
    serializer: Serializer,
    stored: Sequence[bytes],
    values: Sequence[Any] | None = None,
    resolver: Resolver = latest,
) -> KeptFields | None:
    """The unknown fields of a key's stored values, newest first; None if there are none. ``values``
    are the objects that the application gets for them, which it must not have changed yet."""
    if not may_lack_fields(serializer) or not stored:
        return None
    from dynamokv.api.siblings.merging import ValueMerger
    from dynamokv.api.typed.unknown_fields import KeptFields  # it imports pydantic

    # If the resolver combines siblings, their unknown fields are combined too. Of several numbers,
    # ``merge`` takes the greatest, and ``union`` the newest.
    merger = ValueMerger(greatest=resolver is merge) if resolver in (union, merge) else None
    prefer_json = serializer.inner is not CBOR
    unknown = KeptFields(serializer.value_type, prefer_json, merger)
    for at, data in enumerate(stored[:1] if resolver is latest else stored):
        with ignoring(errors.SerializationError):  # a value that does not fit can be overwritten
            value = serializer.loads(data) if values is None else values[at]
            unknown.note(value, serializer.plain_in(data))
    # ``siblings`` lists only the values in which ``note`` has found unknown fields.
    return unknown if unknown.siblings else None


def revised(value: Any, unknown: KeptFields | None) -> Any:
    """Wrap a value so that encoding it also writes the ``unknown`` fields, if there are any."""
    return value if unknown is None else Revision(value, unknown.completed)
