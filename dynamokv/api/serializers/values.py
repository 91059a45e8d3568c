"""Serialization of values: CBOR by default, restricted to types that are equal after a round trip.

Supported: ``None``, ``bool``, ``int``, ``float``, ``str``, ``bytes``, ``list``, ``tuple``,
``dict``, and ``set``, ``datetime`` (with a time zone), ``date``, ``Decimal`` and ``UUID``. A
subclass is read back as its base: a frozenset as a set, an IntEnum or StrEnum as its value, a
namedtuple as a tuple. Stored bytes can never create any other object. Types outside of this list
are refused when writing and when reading, and pickle is never used.

Layout of a stored value::

    default serializer      CBOR item | trailer 8 bytes
    ... with tuples in it   CBOR item | shape | length of the shape u32 | trailer 8 bytes
    application's own       header 8 bytes | what its ``dumps`` returned
    a set of ``kv.sets``    header 9 bytes | CBOR item (``sets/stored.py``) | trailer 8 bytes
    one that may be evicted header 8 bytes (``records/evictable.py``) | one of the first three

Rules:
    - A mark (the trailer or the header) identifies the serializer that wrote a value. Without it
      the JSON text ``5`` is the CBOR number -22, and a reader with another serializer gets a wrong
      value instead of an error.
    - The default mark is a trailer, so a CBOR decoder that stops at the end of the item can read
      the value.
    - Stored values without a mark stay readable. Their CBOR item must end
      where the value ends, which is the only evidence that they are CBOR.
    - If a mark would take a value over the size limit, it is left out. The header of a value that
      may be evicted never is, because the value would stay for ever.
    - A part that is shared is written once for each reference. A value that would be too large for
      that reason is refused before it is encoded (``value_size.py``).
    - CBOR has one kind of array. The shape has one bit for each array outside of sets, in the order
      of the encoding: whether it was a tuple. (In sets, all arrays are tuples.)
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable, Iterator
from functools import cache, partial
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeAlias

import cbor2

from dynamokv import limits
from dynamokv.api.serializers.value_size import (
    REPEATS_MAX,
    check_repeats,
    check_size,
    out_of_memory,
    too_large,
)
from dynamokv.errors import SerializationError, ValueTooLarge
from dynamokv.ports import Serializer
from dynamokv.records.evictable import HEADER as EVICTABLE
from dynamokv.records.set_values import SET_HEADER
from dynamokv.util.interrupts import ignoring, raise_interrupt

if TYPE_CHECKING:
    from dynamokv.api.typed.value_type import ValueType

PLAIN = frozenset({type(None), bool, int, float, str, bytes})
"""Immutable types that contain no other values."""

_STRINGS = frozenset({str, bytes})
_CONTAINERS = (dict, list, tuple, set, frozenset)

_FOREIGN_TAGS = (1, 5, 25, 28, 29, 30, 35, 36, 52, 54, 256, 260, 261, 43000, 55799)
"""CBOR tags that stored values do not use, and that cbor2 would decode without ``tag_hook``."""

_CBOR_DEPTH_MAX = 2 * limits.VALUE_DEPTH_MAX + 3
"""A set has two levels in CBOR, a tag and a list. So has a Decimal, inside of all other levels. One
more level is for ``_load_unmarked``."""

_NESTED: Final = b"\x80"
"""CBOR items whose first byte is below this are integers and strings (major types 0 to 3). They
contain no other items, so no tags."""

_dumps = cbor2.dumps
_loads = cbor2.loads

_ENCODERS: Final[dict[type, Callable[[cbor2.CBOREncoder, Any], None]]] = {
    list: cbor2.CBOREncoder.encode_array,
    tuple: cbor2.CBOREncoder.encode_array,
    set: cbor2.CBOREncoder.encode_set,
    frozenset: cbor2.CBOREncoder.encode_frozenset,
}
"""cbor2's own encoders by type; ``_atoms`` adds those of the types that it imports. Without this
table cbor2 finds them through the abstract base classes, which run Python code, and it ignores what
a signal handler raises there (Ctrl-C)."""

_DEFAULT: Final = bytes.fromhex("ff8e1d6ac35b97f0")
_DEFAULT_WITH_TUPLES: Final = bytes.fromhex("ff8e1d6ac35b97f1")
_OWN: Final = bytes.fromhex("ff3ce7904ab21df8")
"""Marks, which are stored forever. They are random, so that no unmarked value has one by
chance. Their first byte starts no CBOR item, so a value with this header is never taken for CBOR.
"""

SET_TRAILER: Final = _DEFAULT
"""Ends a set of ``kv.sets``, which begins with ``SET_HEADER``. ``decode_value`` refuses it."""

_PAIR: Final = b"\x82"
_DEFAULT_ITEM: Final = b"\x48" + _DEFAULT
"""In CBOR: the head of an array of two, and the mark as a byte string."""

_MARK_BYTES: Final = 8
_MARKED_BYTES_MAX: Final = limits.VALUE_BYTES_MAX - _MARK_BYTES
_SHAPE_LENGTH_BYTES: Final = 4


_LARGE_HEAD: Final = b"\x5a"
"""In CBOR: a byte string whose length follows in 32 bits."""

_LARGE_BYTES: Final = 1 << 16
"""From this size on, a value is copied only once, because copies are most of its cost."""


def _refuse_tag(*_: Any) -> NoReturn:
    raise ValueError("the value contains an unsupported CBOR tag")


_REFUSED = dict.fromkeys(_FOREIGN_TAGS, _refuse_tag)
_NO_VALUES = (cbor2.CBORSimpleValue, type(cbor2.undefined))


def _load_closed(data: bytes) -> Any:
    """Decode an item that may contain others. Tags that values do not use are refused."""
    return _loads(
        data,
        max_depth=_CBOR_DEPTH_MAX,
        allow_indefinite=False,
        allow_duplicate_keys=False,
        tag_hook=_refuse_tag,
        semantic_decoders=_REFUSED,
    )


class _Oversized(Exception):
    """Its argument is a size that the encoding of a value would have at least."""


class Unencoded:
    """Stands for the encoding of a value that an adapter has found too large. A write of it raises
    ``ValueTooLarge`` with this ``reason``."""

    def __init__(self, value: object, reason: str) -> None:
        self.value = value
        self.reason = reason


_Known: TypeAlias = dict[int, tuple[int, bytearray, int, object]]
"""The larger parts of a value that were checked, by id: their depth, shape and size. Each is kept
too, so that no other object gets its id."""

_REMEMBERED_BYTES: Final = 256
"""A smaller part is checked again each time, which is cheaper than to remember all."""


def _dump_large(value: bytes, bytes_max: float) -> bytes:
    """The result of ``dumps`` for a byte string with a length of 32 bits."""
    size = len(value)
    if size > bytes_max:
        raise _Oversized(size)
    head = _LARGE_HEAD + size.to_bytes(4)
    fits = len(head) + size <= _MARKED_BYTES_MAX
    return b"".join((head, value, _DEFAULT if fits else b""))


def _load_large(data: bytes) -> Any:
    """The byte string that ``_dump_large`` has stored, with its mark."""
    end = len(_LARGE_HEAD) + 4 + int.from_bytes(data[1:5])
    whole = data[:1] == _LARGE_HEAD and end == len(data) - _MARK_BYTES
    return data[len(_LARGE_HEAD) + 4 : end] if whole else _loads(data)


class CborSerializer:
    """The default ``serializer``."""

    def dumps(self, value: object, bytes_max: float = math.inf, /) -> bytes:
        """Encode. Raises ``ValueError`` or ``TypeError`` for a value that would not be equal after
        a round trip. One that certainly exceeds ``bytes_max`` is refused before any copy."""
        if type(value) is bytes:
            if len(value) >= _LARGE_BYTES:
                return _dump_large(value, bytes_max)
            return _dumps(value) + _DEFAULT
        if type(value) in PLAIN:
            if type(value) is str and len(value) > bytes_max:
                raise _Oversized(len(value))
            data = _dumps(value)
        else:
            shape = bytearray()
            if (size := _check(value, 0, shape, {}, bytes_max)) > bytes_max:
                raise _Oversized(size)
            data = _dumps(value, encoders=_ENCODERS)
            if b"1" in shape:
                return data + _packed(shape) + _DEFAULT_WITH_TUPLES
        return data + _DEFAULT if len(data) <= _MARKED_BYTES_MAX else data

    def loads(self, data: bytes, /) -> object:
        """Decode. Raises ``ValueError`` for bytes that ``dumps`` cannot have made."""
        mark = data[-_MARK_BYTES:]
        if mark == _DEFAULT:
            return _load_closed(data)
        if mark == _DEFAULT_WITH_TUPLES:
            return _with_tuples(_load_closed(data), _unpacked(data))
        return _load_unmarked(data)


CBOR = CborSerializer()


class Undecoded:
    """A serializer for tools that lack the application's own: its values are the stored bytes."""

    def dumps(self, value: object, /) -> bytes:
        """The bytes without their mark, which ``encode_value`` adds again."""
        if not isinstance(value, bytes) or not value.startswith(_OWN):
            raise ValueError("the value was not written by a custom serializer")
        return value[_MARK_BYTES:]

    def loads(self, data: bytes, /) -> bytes:
        """The bytes with their mark, which ``decode_value`` has removed."""
        return _OWN + data


class Revision:
    """A typed value that is written in the place of an earlier one. ``completed`` takes the value
    and its plain form, and adds the stored fields that its class lacks."""

    __slots__ = ("completed", "value")

    def __init__(self, value: object, completed: Callable[[Any, Any], Any]) -> None:
        self.value = value
        self.completed = completed


class TypedSerializer:
    """The serializer of a bucket with ``type=``. It passes plain values to the store's serializer,
    so that they are stored exactly as a bucket without a type would store them. Unlike an
    application's serializer, it deals with marks and errors itself.

    Attributes:
        recent: what the last reads with a version or context have found (``typed/revisions.py``).
    """

    __slots__ = ("inner", "recent", "value_type")

    def __init__(self, value_type: ValueType, inner: Serializer) -> None:
        self.value_type = value_type
        self.inner = inner
        self.recent: dict[tuple[bytes, int | bytes], list[bytes]] = {}

    def forms(self, value: object, bytes_max: float = limits.VALUE_BYTES_MAX) -> tuple[Any, bytes]:
        """The plain form and the stored one, of a value or a ``Revision``. Raises ``InvalidValue``
        unless the value is read back the same."""
        kind = self.value_type
        completed = None
        if type(value) is Revision:
            value, completed = value.value, value.completed
        # A custom serializer may compress repeated parts, and support no other types than JSON's.
        is_custom = self.inner is not CBOR
        outline = kind.measure(value, max(bytes_max, REPEATS_MAX) if is_custom else bytes_max)
        plain = kind.to_plain(value, prefer_json=is_custom)
        if completed:
            plain = completed(value, plain)
        stored = self._discreetly(partial(encode_value, bytes_max=bytes_max), plain)
        kind.check(value, self.plain_in(stored), outline)
        return plain, stored

    def dumps(self, value: object, bytes_max: float = math.inf, /) -> bytes:
        """The stored form, with its mark."""
        return self.forms(value, bytes_max)[1]

    def plain_in(self, data: bytes) -> Any:
        """The plain form of a stored one."""
        return self._discreetly(decode_value, data)

    def loads(self, data: bytes, /) -> object:
        """The value of a stored form."""
        return self.value_type.from_plain(self._discreetly(decode_value, data))

    def _discreetly(self, convert: Callable[[Any, Serializer], Any], given: object) -> Any:
        """Encode or decode a plain form, whose secrets are ordinary text. So the error of a custom
        serializer, which may quote them, is neither repeated nor chained."""
        try:
            return convert(given, self.inner)
        except SerializationError as error:
            if self.inner is CBOR or error.__cause__ is None:
                raise
            reason = self.value_type.describe(error.__cause__)
        raise SerializationError(
            f"the custom serializer cannot {'read' if convert is decode_value else 'store'} a "
            f"value of {self.value_type.name}: {reason}"
        )


def encode_value(
    value: object, serializer: Serializer, bytes_max: float = limits.VALUE_BYTES_MAX
) -> bytes:
    """The stored form of a value.

    Raises:
        SerializationError: the serializer does not support it.
        ValueTooLarge: over ``bytes_max`` encoded.
    """
    try:
        if serializer is CBOR:
            data = CBOR.dumps(value, bytes_max)
        elif type(serializer) is TypedSerializer:
            return serializer.dumps(value, bytes_max)
        else:
            check_for(serializer, value, bytes_max)
            data = serializer.dumps(value)
    except _Oversized as error:
        raise too_large(error.args[0], bytes_max) from None
    except ValueTooLarge:
        raise
    except MemoryError:
        raise out_of_memory() from None
    except Exception as error:  # an application's serializer may raise anything
        raise_interrupt(error)
        if type(serializer) is TypedSerializer:
            raise
        cure = (
            "store None, bool, int, float, str, bytes, list, dict, set, datetime, date, Decimal or "
            "UUID. For dataclasses, pydantic models and enums, use kv.bucket(name, type=...) or "
            "kv.atomic(name, type=...); for other classes, pass serializer="
            if serializer is CBOR
            else "store a value that your serializer supports"
        )
        raise SerializationError(
            f"a value of type {_type_name(value)} cannot be stored: {error}; {cure}"
        ) from error
    if type(data) is not bytes:
        raise SerializationError(f"serializer.dumps() must return bytes, not {_type_name(data)}")
    if serializer is not CBOR and len(data) <= _MARKED_BYTES_MAX:
        return _OWN + data
    if len(data) > bytes_max:
        raise too_large(len(data), bytes_max)
    return data


def evictable_value(data: bytes) -> bytes:
    """A stored value, as one that may be evicted. Raises ``ValueTooLarge``."""
    if len(data) > _MARKED_BYTES_MAX:
        raise ValueTooLarge(
            f"the value has {len(data):,} bytes encoded, the limit is {_MARKED_BYTES_MAX:,} with "
            "evict=True: keep it in a blob store (files, S3), and store only its location"
        )
    return EVICTABLE + data


def check_for(serializer: Serializer, value: object, bytes_max: float) -> None:
    """Raise ``ValueTooLarge`` if an application's serializer might never finish a value, because
    it would encode shared parts once for each reference to them. A serializer that encodes each
    part only once, as pickle does, gets any value."""
    if type(value) is Unencoded:
        raise ValueTooLarge(value.reason)
    if type(value) not in PLAIN:
        try:
            check_repeats(value, max(bytes_max, REPEATS_MAX))
        except ValueTooLarge:
            if not _keeps_shared_parts(serializer):
                raise


def check_text(value: object, serializer: Serializer) -> None:
    """Raise ``ValueTooLarge`` for a value that an adapter should not turn into JSON, because this
    serializer could not store the text. An application's serializer may compress it."""
    if serializer is CBOR:
        check_size(value, limits.VALUE_BYTES_MAX)
    else:
        check_repeats(value)


def _keeps_shared_parts(serializer: Serializer) -> bool:
    part = [0]
    with ignoring(Exception):  # an application's serializer may raise anything
        back: Any = serializer.loads(serializer.dumps([part, part]))
        return back[0] is back[1]
    return False


def decode_value(data: bytes, serializer: Serializer) -> Any:
    """The value of its stored form. Raises ``SerializationError`` if the serializer cannot read
    it."""
    if data > EVICTABLE:  # the cheapest test that nearly all other values fail
        data = data.removeprefix(EVICTABLE)
    try:
        if serializer is CBOR:
            # The usual value, inlined: a local read takes only some microseconds in total.
            if data[-_MARK_BYTES:] == _DEFAULT:
                if data >= _NESTED:
                    return _load_closed(data)
                return _loads(data) if len(data) < _LARGE_BYTES else _load_large(data)
        elif type(serializer) is TypedSerializer:
            return serializer.loads(data)
        elif data[:_MARK_BYTES] == _OWN:
            return serializer.loads(data[_MARK_BYTES:])
        elif data.endswith((_DEFAULT, _DEFAULT_WITH_TUPLES)):
            raise ValueError(
                "the value was written by the default serializer, not by this custom one"
            )
        return serializer.loads(data)
    except Exception as error:  # as above
        raise_interrupt(error)
        if type(serializer) is TypedSerializer:
            raise
        if data.startswith(SET_HEADER):
            raise SerializationError(
                "the key holds a set, not an ordinary value: read it with kv.sets(name).get(key)"
            ) from None
        raise SerializationError(
            f"a stored value of {len(data)} bytes cannot be read back: {error}; was it put with "
            "another serializer?"
        ) from error


@cache
def _atoms() -> tuple[Any, ...]:
    """Types that contain no other values. They are imported for the first value that may need them.
    By then the application has imported their modules, and most values never need any."""
    from datetime import date, datetime
    from decimal import Decimal
    from uuid import UUID

    _ENCODERS[datetime] = cbor2.CBOREncoder.encode_datetime
    _ENCODERS[date] = cbor2.CBOREncoder.encode_date
    _ENCODERS[Decimal] = cbor2.CBOREncoder.encode_decimal
    _ENCODERS[UUID] = cbor2.CBOREncoder.encode_uuid
    # ``_check_atom`` and ``_as_base`` find the last four by their positions.
    return *PLAIN, datetime, date, Decimal, UUID


def _check(value: Any, depth: int, shape: bytearray, known: _Known, bytes_max: float) -> int:
    """Refuse values that would not be equal after a round trip, and record which arrays are
    tuples. Returns a size that the encoding has at least, and raises ``_Oversized`` beyond
    ``bytes_max``. A part in ``known`` is not entered again, however often it is shared."""
    if not isinstance(value, _CONTAINERS):
        return _check_atom(value)
    # The earlier check holds only if the part is nested no deeper here than it was there.
    if known and (found := known.get(id(value))) and depth <= found[0]:
        shape += found[1]
        if len(shape) > bytes_max:
            raise _Oversized(len(shape))
        return found[2]
    if depth == limits.VALUE_DEPTH_MAX:
        raise ValueError(
            f"the value is nested deeper than {limits.VALUE_DEPTH_MAX} levels, or contains itself"
        )
    items: Iterable[Any] = value
    start = len(shape)
    size = len(value)
    if isinstance(value, dict):
        items = dict.values(value)
        size = _check_keys(value)
    elif is_array := isinstance(value, (list, tuple)):
        shape += b"1" if isinstance(value, tuple) else b"0"
    for item in items:
        if (kind := type(item)) in _STRINGS:
            size += len(item)
        elif kind is int:
            size += item.bit_length() >> 3
        elif kind not in PLAIN:
            size += _check(item, depth + 1, shape, known, bytes_max)
    # This is a set. All arrays within it are tuples, so they need no bits in the shape.
    if items is value and not is_array:
        del shape[start:]
    if size > _REMEMBERED_BYTES:
        if size > bytes_max:
            raise _Oversized(size)
        known[id(value)] = depth, shape[start:], size, value
    return size


def _check_keys(value: dict[Any, Any]) -> int:
    """``_check`` for the keys of a dict."""
    size = dict.__len__(value)
    has_subclasses = False
    if type(value) is not dict:
        _ENCODERS[type(value)] = _encode_underlying_dict
    for key in dict.keys(value):
        if type(key) in _STRINGS:
            size += len(key)
        elif type(key) is int:
            size += key.bit_length() >> 3
        elif type(key) not in PLAIN:
            if not isinstance(key, (Unencoded, _atoms())):
                raise TypeError(f"a dict key of type {_type_name(key)} is not supported")
            size += _check_atom(key)
            has_subclasses |= type(key) not in _atoms()
    keys = [*dict.keys(value)] if has_subclasses else ()
    if keys and len(set(_loads(_dumps(keys, encoders=_ENCODERS)))) < len(keys):
        raise ValueError("two keys of a dict would be equal once stored as their base type")
    return size


def _encode_underlying_dict(encoder: cbor2.CBOREncoder, value: dict[Any, Any]) -> None:
    """cbor2 6.2 would encode the ``items`` of a subclass. These may have another order
    (OrderedDict) or other values (MultiDict), and the shape would then fit other arrays."""
    encoder.encode_map(dict(dict.items(value)))


def _type_name(value: object) -> str:
    """The name of a value's type, with its module: ``numpy.bool`` is not ``bool``."""
    kind = type(value)
    return kind.__name__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__name__}"


def _check_atom(value: object) -> int:
    """``_check`` for a value that contains no others."""
    if isinstance(value, (str, bytes)):
        return len(value)
    if type(value) is Unencoded:
        raise ValueTooLarge(value.reason)
    if not isinstance(value, _atoms()):
        raise TypeError(f"the default serializer has no encoding for {_type_name(value)}")
    if type(value) not in _atoms() and not isinstance(value, (int, float)):
        _ENCODERS[type(value)] = _encode_as_base
        value = _as_base(value)
    _check_round_trip(value)
    # Encoding a Decimal takes quadratic time. Each five of its digits need over two bytes.
    number: Any = value
    return len(number.as_tuple().digits) * 2 // 5 if type(value) is _atoms()[-2] else 0


def _as_base(value: Any) -> Any:
    """An instance of a subclass, such as a time of pandas or pendulum, as its storable base."""
    datetime, date, decimal, uuid = _atoms()[-4:]
    if isinstance(value, decimal):
        return decimal(value)
    if isinstance(value, uuid):
        return uuid(int=value.int)
    if not isinstance(value.year, int):
        raise ValueError("NaT is no time: store None")
    if not isinstance(value, datetime):
        return date(value.year, value.month, value.day)
    if getattr(value, "nanosecond", 0):
        raise ValueError("a datetime has no nanoseconds: store value.floor('us')")
    clock = value.hour, value.minute, value.second, value.microsecond, value.tzinfo
    return datetime(value.year, value.month, value.day, *clock, fold=value.fold)


def _encode_as_base(encoder: cbor2.CBOREncoder, value: object) -> None:
    encoder.encode(_as_base(value))


def _check_round_trip(value: object) -> None:
    import datetime
    from decimal import Decimal

    if isinstance(value, Decimal) and value.is_nan():
        raise ValueError("Decimal('NaN') is not supported: store None, or float('nan')")
    if not isinstance(value, datetime.datetime):
        return
    offset = value.utcoffset()
    if offset is None:
        raise ValueError("a datetime needs a time zone: use datetime.now(UTC), for example")
    # Only the offset is stored, not the zone. A time in an hour that its zone skips or repeats is
    # not equal to any time of another zone (PEP 495).
    if value != value.replace(tzinfo=datetime.timezone(offset)):
        raise ValueError(
            "the datetime is in an hour that its time zone skips or repeats: "
            "store value.astimezone(UTC)"
        )
    # RFC 3339 has offsets of whole minutes only, and cbor2 reads just some of the others.
    if (offset.seconds % 60 or offset.microseconds) and not _reads_back(value):
        raise ValueError(
            f"the datetime's offset from UTC, {offset.total_seconds():g} s, is not whole "
            "minutes: store value.astimezone(UTC)"
        )


def _reads_back(value: object) -> bool:
    try:
        return bool(_load_closed(_dumps(value)) == value)
    except cbor2.CBORError as error:
        raise_interrupt(error)
        return False


def _packed(shape: bytearray) -> bytes:
    """The bits as a number, with a leading 1 that preserves leading zeros, and the number's length
    in bytes."""
    size = len(shape) // 8 + 1
    return int(b"1" + shape, 2).to_bytes(size) + size.to_bytes(_SHAPE_LENGTH_BYTES)


def _unpacked(data: bytes) -> Iterator[str]:
    end = len(data) - _MARK_BYTES - _SHAPE_LENGTH_BYTES
    size = int.from_bytes(data[end:-_MARK_BYTES])
    # The slice drops ``0b``, and the leading 1 that ``_packed`` has added.
    return iter(bin(int.from_bytes(data[end - size : end]))[3:])


def _with_tuples(value: Any, shape: Iterator[str]) -> Any:
    """The decoded value with its tuples restored, in the order in which ``_check`` recorded
    them."""
    if type(value) is list:
        is_tuple = next(shape) == "1"
        items = [_with_tuples(item, shape) for item in value]
        return tuple(items) if is_tuple else items
    if type(value) is dict:
        for key, item in value.items():
            value[key] = _with_tuples(item, shape)
    return value


def _load_unmarked(data: bytes) -> object:
    """Decode a value without a mark, and refuse one of another serializer. cbor2 ignores
    bytes behind an item, and text and numbers of other formats often begin with a valid item."""
    if data[:1] < _NESTED:
        value = _loads(data)
        is_ours = _dumps(value) == data
    else:
        # Decode as an array of the item and the mark: any bytes between them make this fail.
        value, last = _load_closed(_PAIR + data + _DEFAULT_ITEM)
        is_ours = last == _DEFAULT and not isinstance(value, _NO_VALUES)
    if not is_ours:
        raise ValueError("the stored value was not written by the default serializer")
    return value
