"""Serialization of values: CBOR by default, restricted to values that come back as they were put.

Supported: ``None``, ``bool``, ``int``, ``float``, ``str``, ``bytes``, ``list``, ``tuple``,
``dict``, and ``set``, ``datetime`` (with a time zone), ``date``, ``Decimal`` and ``UUID``. A
subclass is read back as its base: a frozenset as a set, an IntEnum or StrEnum as its value, a
namedtuple as a tuple. Stored bytes can never create any other object. Types outside of this list
are refused when writing and when reading, and pickle is never used.

Layout of a stored value::

    default serializer      CBOR item | trailer 8 bytes
    ... with tuples in it   CBOR item | shape | length of the shape u32 | trailer 8 bytes
    ... with details        CBOR item | details | their length u32 | 00 shape | length u32 | trailer
    application's own       header 8 bytes | what its ``dumps`` returned
    a set of ``kv.sets``    header 9 bytes | CBOR item (``sets/stored.py``) | trailer 8 bytes
    a value with evict=True header 8 bytes (``records/evictable.py``) | one of the first four

Rules:
    - A mark (the trailer or the header) identifies the serializer that wrote a value. Without it
      the JSON text ``5`` is the CBOR number -22, and a reader with another serializer gets a wrong
      value instead of an error.
    - The default mark is a trailer, so a CBOR decoder that stops at the end of the item can read
      the value.
    - A stored value without a mark stays readable. Its CBOR item must then end exactly where the
      value ends, because nothing else shows that the value is CBOR.
    - If a mark would take a value over the size limit, it is left out. The header that allows
      eviction is never left out, because the value would then stay for ever.
    - A part that is shared is written once for each reference. A value that would be too large for
      that reason is refused before it is encoded (``value_size.py``).
    - CBOR stores lists and tuples alike, as arrays. The *shape* tells them apart: it has one bit
      for each array, in the order of the encoding, which is 1 for a tuple. Arrays within sets need
      no bit, because they are always tuples.
    - CBOR has no place for some details, such as the name of a time zone (``details.py``). A zero
      byte before the shape announces that a value has details. A shape never begins with a zero
      byte otherwise. The shape is decoded as one number, so a reader that does not know about
      details sees only a harmless leading zero.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Sequence
from functools import cache, partial
from itertools import repeat
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final, NoReturn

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

_CONTAINERS = (dict, list, tuple, set, frozenset)

_FOREIGN_TAGS = (1, 5, 25, 28, 29, 30, 35, 36, 52, 54, 256, 260, 261, 43000, 55799)
"""CBOR tags that stored values do not use, and that cbor2 would decode without ``tag_hook``."""

_CBOR_DEPTH_MAX = 2 * limits.VALUE_DEPTH_MAX + 3
"""The deepest nesting that the decoder accepts. Each level of a value may be a set, which takes two
levels in CBOR: a tag and a list. The innermost value may be a Decimal, which takes two more. One
further level is for the tag of a detail, or for an array around the whole value.
"""

_NESTED: Final = b"\x80"
"""CBOR items whose first byte is below this are integers and strings (major types 0 to 3). They
contain no other items, so no tags."""

_dumps = cbor2.dumps
_loads = cbor2.loads

_ENCODERS: Final[dict[type, Callable[[cbor2.CBOREncoder, Any], None]]] = {
    bool: cbor2.CBOREncoder.encode_bool,
    int: cbor2.CBOREncoder.encode_int,
    float: cbor2.CBOREncoder.encode_float,
    str: cbor2.CBOREncoder.encode_string,
    bytes: cbor2.CBOREncoder.encode_bytes,
    dict: cbor2.CBOREncoder.encode_map,
    list: cbor2.CBOREncoder.encode_array,
    tuple: cbor2.CBOREncoder.encode_array,
    set: cbor2.CBOREncoder.encode_set,
    frozenset: cbor2.CBOREncoder.encode_frozenset,
}
"""cbor2's own encoders by type. ``_atoms`` adds the encoders of times, decimals and UUIDs.

Without this table, cbor2 finds most encoders through abstract base classes, which run Python code.
If a signal handler raises during that code (Ctrl-C), cbor2 ignores the exception.

A value of only dicts and ``PLAIN`` types needs no table, and is encoded up to three times as fast
without one. These types are listed all the same, for values that do need the table: a failed lookup
costs more than a successful one.
"""

_LISTS_NEED_TABLE: Final = not hasattr(cbor2.CBORDecoder, "value_sharing")
"""Whether a value with lists needs ``_ENCODERS``. From version 6.4 on, cbor2 finds the encoder of a
list without running Python code. That version is recognised by ``value_sharing``.
"""

_DEFAULT: Final = bytes.fromhex("ff8e1d6ac35b97f0")
_DEFAULT_WITH_TUPLES: Final = bytes.fromhex("ff8e1d6ac35b97f1")
_CUSTOM: Final = bytes.fromhex("ff3ce7904ab21df8")
"""Marks, which are stored forever. They are random, so that no unmarked value has one by
chance. Their first byte starts no CBOR item, so a value with this header is never taken for CBOR.
"""

SET_TRAILER: Final = _DEFAULT
"""The last bytes of a set of ``kv.sets``. Such a set begins with ``SET_HEADER``, which makes
``decode_value`` refuse it.
"""

_PAIR: Final = b"\x82"
_DEFAULT_ITEM: Final = b"\x48" + _DEFAULT
"""In CBOR: the head of an array of two, and the mark as a byte string."""

_MARK_BYTES: Final = 8
_MARKED_BYTES_MAX: Final = limits.VALUE_BYTES_MAX - _MARK_BYTES
_LENGTH_BYTES: Final = 4
_HAS_DETAILS: Final = b"\0"

_LONG_ARRAY_HEAD: Final = b"\x9a"
"""In CBOR: an array whose length follows in 32 bits."""

JOINED_MIN: Final = 16
_JOINED_MEAN_BYTES_MAX: Final = 256
"""``decode_values`` decodes values in one call of cbor2 if there are at least ``JOINED_MIN`` of
them, and their mean size is at most this. Otherwise, copying them into one buffer costs more than
the calls that it saves.
"""

_LARGE_HEAD: Final = b"\x5a"
"""In CBOR: a byte string whose length follows in 32 bits."""

_LARGE_BYTES: Final = 1 << 16
"""From this size on, a value is copied only once, because copies are most of its cost."""


def _refuse_tag(*_: Any) -> NoReturn:
    raise ValueError("the value contains an unsupported CBOR tag")


@cache
def _decimal_of() -> Callable[[Any], object]:
    from dynamokv.api.serializers.decimals import decimal_of  # few programs need decimal

    return decimal_of


_DECIMAL_TAG: Final = 4
_DECODERS = dict.fromkeys(_FOREIGN_TAGS, _refuse_tag) | {
    _DECIMAL_TAG: lambda parts, _: _decimal_of()(parts)
}
_FOREIGN_TYPES = (cbor2.CBORSimpleValue, type(cbor2.undefined))
"""Types that cbor2 can decode, but that ``dumps`` never writes."""


def _load_closed(data: bytes, tag_hook: Callable[[Any, bool], object] = _refuse_tag) -> Any:
    """Decode an item that may contain others, to a closed set of types: tags that values do not
    use are refused."""
    return _loads(
        data,
        max_depth=_CBOR_DEPTH_MAX,
        allow_indefinite=False,
        allow_duplicate_keys=False,
        tag_hook=tag_hook,
        semantic_decoders=_DECODERS,
    )


class _Oversized(Exception):
    """A value is too large. The argument is a lower bound for its encoded size, in bytes."""


class Unencoded:
    """Stands for the encoding of a value that an adapter has found too large. A write of it raises
    ``ValueTooLarge`` with this ``reason``."""

    def __init__(self, value: object, reason: str) -> None:
        self.value = value
        self.reason = reason


class _Survey:
    """What ``_check`` finds in its one pass over a value.

    Attributes:
        bytes_max: the pass ends with ``_Oversized`` once the encoding is certain to exceed this.
        shape: for each array outside of sets, ``1`` for a tuple and ``0`` for a list.
        known: the depth, shape and size of each large part that was checked, by the part's id. The
            part itself is kept too, so that no other object gets its id.
        is_plain: the value has only dicts, lists and ``PLAIN`` types.
        keeps_details: the details of *atoms* (times, dates, decimals and UUIDs) have to be stored.
            A value whose details cannot be stored is refused.
        has_details: some atom has a detail, such as the name of its time zone.
        converted: how many atoms some reader would get with another class or time zone.
    """

    bytes_max: float
    shape: bytearray
    known: dict[int, tuple[int, bytearray, int, object]]
    keeps_details = is_plain = True
    has_details = False
    converted = 0


_REMEMBERED_BYTES: Final = 256
"""Only larger parts are remembered in ``_Survey.known``. A small part that is shared is checked
again for each reference, which is cheaper than remembering every part.
"""


def _dump_large(value: bytes, bytes_max: float) -> bytes:
    """The result of ``dumps`` for a byte string so long that CBOR writes its length in 32 bits."""
    size = len(value)
    if size > bytes_max:
        raise _Oversized(size)
    head = _LARGE_HEAD + size.to_bytes(4)
    fits = len(head) + size <= _MARKED_BYTES_MAX
    return b"".join((head, value, _DEFAULT if fits else b""))


def _load_large(data: bytes) -> Any:
    """The byte string that ``_dump_large`` has stored, with its mark."""
    start = len(_LARGE_HEAD) + _LENGTH_BYTES
    end = start + int.from_bytes(data[1:start])
    is_only_item = data[:1] == _LARGE_HEAD and end == len(data) - _MARK_BYTES
    return data[start:end] if is_only_item else _loads(data)


class CborSerializer:
    """The default ``serializer``."""

    def dumps(
        self, value: object, bytes_max: float = math.inf, /, *, keeps_details: bool = True
    ) -> bytes:
        """Encode. Raises ``ValueError`` or ``TypeError`` for a value that would not come back as it
        is. A value that certainly exceeds ``bytes_max`` is refused before it is copied."""
        if type(value) is bytes:
            if len(value) >= _LARGE_BYTES:
                return _dump_large(value, bytes_max)
            return _dumps(value) + _DEFAULT
        if type(value) in PLAIN:
            if type(value) is str and len(value) > bytes_max:
                raise _Oversized(len(value))
            data = _dumps(value)
        else:
            survey = _Survey()
            survey.bytes_max, survey.shape, survey.known = bytes_max, bytearray(), {}
            survey.keeps_details = keeps_details
            if (size := _check(value, 0, survey)) > bytes_max:
                raise _Oversized(size)
            if survey.is_plain and not (survey.shape and _LISTS_NEED_TABLE):
                data = _dumps(value)
            elif survey.has_details:
                return _dump_with_details(value, survey.shape)
            else:
                data = _dumps(value, encoders=_ENCODERS)
                if b"1" in survey.shape:
                    return data + _with_length(_packed(survey.shape)) + _DEFAULT_WITH_TUPLES
        return data + _DEFAULT if len(data) <= _MARKED_BYTES_MAX else data

    def loads(self, data: bytes, /) -> object:
        """Decode. Raises ``ValueError`` for bytes that ``dumps`` cannot have made."""
        mark = data[-_MARK_BYTES:]
        if mark == _DEFAULT:
            return _load_closed(data)
        if mark == _DEFAULT_WITH_TUPLES:
            return _load_with_shape(data)
        return _load_unmarked(data)


CBOR = CborSerializer()


class Undecoded:
    """A serializer for tools that do not have the application's serializer. It passes the stored
    bytes through, without decoding them.
    """

    def dumps(self, value: object, /) -> bytes:
        """The bytes without their mark, which ``encode_value`` adds again."""
        if not isinstance(value, bytes) or not value.startswith(_CUSTOM):
            raise ValueError("the value was not written by a custom serializer")
        return value[_MARK_BYTES:]

    def loads(self, data: bytes, /) -> bytes:
        """The bytes with their mark, which ``decode_value`` has removed."""
        return _CUSTOM + data


class Revision:
    """A value for a bucket with ``type=``, which replaces a stored value. The stored value may have
    fields that the value's class does not declare, and those must be kept. ``completed`` takes the
    value and its plain form (``TypedSerializer``), and returns the plain form with these fields.
    """

    __slots__ = ("completed", "value")

    def __init__(self, value: object, completed: Callable[[Any, Any], Any]) -> None:
        self.value = value
        self.completed = completed


class TypedSerializer:
    """The serializer of a bucket with ``type=``. It converts an object to its *plain form*, which
    consists of dicts, lists and other basic values. The store's serializer, ``inner``, encodes that
    form, so the bytes are the same as in a bucket without a type. ``encode_value`` and
    ``decode_value`` add no marks and translate no errors for this class, unlike for an
    application's serializer.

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
            completed, value = value.completed, value.value
        # A custom serializer may compress repeated parts, and support no other types than JSON's.
        is_custom = self.inner is not CBOR
        # ``measure`` refuses a value that repeats too much. It returns a summary of the value, by
        # which ``check`` quickly compares it with what is read back.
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
        """Decode stored bytes to the plain form, without making an object of it."""
        return self._discreetly(decode_value, data)

    def loads(self, data: bytes, /) -> object:
        """The value of a stored form."""
        return self.value_type.from_plain(self._discreetly(decode_value, data))

    def _discreetly(self, convert: Callable[[Any, Serializer], Any], given: object) -> Any:
        """Encode or decode a plain form. In that form, secrets such as passwords are ordinary text,
        which the error of a custom serializer may quote. So that error's text is not repeated, and
        the error is not chained to ours.
        """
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
    value: object,
    serializer: Serializer,
    bytes_max: float = limits.VALUE_BYTES_MAX,
    *,
    is_upgrading: Callable[[], bool] = bool,  # ``bool()`` is False
) -> bytes:
    """The stored form of a value.

    ``is_upgrading`` tells whether the ring is in a rolling upgrade. If so, a value whose details
    (such as its time zone) cannot be stored is not refused. It is stored without its details, as
    the processes of the older release store it.

    Raises:
        SerializationError: the serializer does not support it.
        ValueTooLarge: over ``bytes_max`` encoded.
    """
    try:
        if serializer is CBOR:
            try:
                data = CBOR.dumps(value, bytes_max)
            except ValueError:
                if not is_upgrading():
                    raise
                data = CBOR.dumps(value, bytes_max, keeps_details=False)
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
        return _CUSTOM + data
    if len(data) > bytes_max and serializer is CBOR and is_upgrading():
        data = CBOR.dumps(value, keeps_details=False)
    if len(data) > bytes_max:
        raise too_large(len(data), bytes_max)
    return data


def evictable_value(data: bytes) -> bytes:
    """Add the header that allows eviction to a stored value. Raises ``ValueTooLarge``."""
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
    """For an adapter that is about to turn a value into JSON: raise ``ValueTooLarge`` if the text
    would be too large to store. An application's serializer may compress the text, so with such a
    serializer only the repetitions of shared parts are limited.
    """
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
    # A quick test for the header: nearly all values without it sort before it.
    if data > EVICTABLE:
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
        elif data[:_MARK_BYTES] == _CUSTOM:
            return serializer.loads(data[_MARK_BYTES:])
        elif data.endswith((_DEFAULT, _DEFAULT_WITH_TUPLES)):
            raise ValueError(
                "the value was written by the default serializer, not by this custom one"
            )
        return serializer.loads(data)
    except Exception as error:  # an application's serializer may raise anything
        raise_interrupt(error)
        if type(serializer) is TypedSerializer:
            raise
        if data.startswith(SET_HEADER):
            raise SerializationError(
                "the key holds a set, not an ordinary value: read it with kv.sets(name).get(key)"
            ) from None
        # cbor2 wraps the errors of our own decoders, such as that for a missing time zone.
        reason = (isinstance(error, cbor2.CBORError) and error.__cause__) or error
        raise SerializationError(
            f"a stored value of {len(data)} bytes cannot be read back: {reason}; was it put with "
            "another serializer?"
        ) from error


def decode_values(stored: Sequence[bytes], serializer: Serializer) -> list[Any]:
    """``decode_value`` for each of many. Small values of the default serializer take one call of
    cbor2 together. Raises ``SerializationError`` for the first that cannot be read."""
    if type(serializer) is TypedSerializer and serializer.inner is CBOR:
        return [*map(serializer.value_type.from_plain, decode_values(stored, CBOR))]
    if serializer is CBOR and (values := _load_joined(stored)) is not None:
        return values
    return [decode_value(data, serializer) for data in stored]


def _load_joined(stored: Sequence[bytes]) -> list[Any] | None:
    """Decode the values as one CBOR array. In that array, each value is followed by its mark, so
    that a damaged value cannot run into the next one unnoticed. Returns None if the values must be
    decoded one by one.
    """
    count = len(stored)
    if count < JOINED_MIN or sum(map(len, stored)) > count * _JOINED_MEAN_BYTES_MAX:
        return None
    if not all(map(bytes.endswith, stored, repeat(_DEFAULT))):
        return None
    items = b"".join(map(bytes.removeprefix, stored, repeat(EVICTABLE))).split(_DEFAULT)
    if len(items) == count + 1:  # else a value contains the mark
        with ignoring(cbor2.CBORError, ValueError):
            head = _LONG_ARRAY_HEAD + (2 * count).to_bytes(4)
            both: list[Any] = _load_closed(head + _DEFAULT_ITEM.join(items))
            if both[1::2] == [_DEFAULT] * count:
                return both[::2]
    return None


@cache
def _atoms() -> ModuleType:
    """The module ``atoms``, which is imported for the first value that may need it."""
    from dynamokv.api.serializers import atoms

    _ENCODERS.update(atoms.ENCODERS)
    return atoms


def _check(value: Any, depth: int, found: _Survey) -> int:
    """Refuse values that would not come back as they are, and fill in the survey. Returns a lower
    bound for the encoded size. A large part is entered once, however often it is shared.
    """
    kind = type(value)
    if kind is not dict and kind is not list:
        found.is_plain = False
        if not isinstance(value, _CONTAINERS):
            return _check_atom(value, found)
    shape = found.shape
    if found.known and (earlier := found.known.get(id(value))):
        earlier_depth, earlier_shape, earlier_size, _ = earlier
        # The earlier check holds only if the part is nested no deeper here than it was there.
        if depth <= earlier_depth:
            shape += earlier_shape
            if len(shape) > found.bytes_max:
                raise _Oversized(len(shape))
            return earlier_size
    if depth == limits.VALUE_DEPTH_MAX:
        raise ValueError(
            f"the value is nested deeper than {limits.VALUE_DEPTH_MAX} levels, or contains itself"
        )
    start = len(shape)
    if kind is list:
        shape += b"0"
        size = _check_items(value, depth, found)
    elif kind is dict or isinstance(value, dict):
        size = _check_keys(value, found) + _check_items(dict.values(value), depth, found)
    elif isinstance(value, (list, tuple)):
        shape += b"1" if isinstance(value, tuple) else b"0"
        size = _check_items(value, depth, found)
    else:
        converted = found.converted
        size = _check_items(value, depth, found)
        del shape[start:]  # all arrays within a set are tuples, so they need no bits
        if found.converted > converted and size <= found.bytes_max:
            _check_distinct(value, "items of a set")
    if size > _REMEMBERED_BYTES:
        if size > found.bytes_max:
            raise _Oversized(size)
        found.known[id(value)] = depth, shape[start:], size, value
    return size


def _check_items(items: Collection[Any], depth: int, found: _Survey) -> int:
    """``_check`` for the items of a container at this depth."""
    size = len(items)
    for item in items:
        if (kind := type(item)) is str or kind is bytes:
            size += len(item)
        elif kind is int:
            size += item.bit_length() >> 3
        elif kind not in PLAIN:
            size += _check(item, depth + 1, found)
    return size


def _check_keys(value: dict[Any, Any], found: _Survey) -> int:
    """``_check`` for the keys of a dict."""
    size = 0
    converted = found.converted
    if type(value) is not dict:
        _ENCODERS[type(value)] = _encode_underlying_dict
    for key in dict.keys(value):
        if (kind := type(key)) is str or kind is bytes:
            size += len(key)
        elif kind is int:
            size += key.bit_length() >> 3
        elif kind not in PLAIN:
            if not isinstance(key, (Unencoded, *PLAIN, *_atoms().TYPES)):
                raise TypeError(f"a dict key of type {_type_name(key)} is not supported")
            found.is_plain = False
            size += _check_atom(key, found)
    if found.converted > converted and size <= found.bytes_max:
        _check_distinct(dict.keys(value), "keys of a dict")
    return size


def _check_distinct(members: Collection[Any], name: str) -> None:
    """Refuse dict keys or set items if two of them would be equal once they are read back. This is
    checked for a reader that applies their details, and for a reader that ignores them.
    """
    from dynamokv.api.serializers import details

    item, encoded = details.dump(set(members), _ENCODERS)
    with ignoring(cbor2.CBORError):
        readings = _load_closed(item), _load_closed(*details.tagged(item, _load_closed(encoded)))
        if all(len(it) == len(members) for it in readings):
            return
    raise ValueError(
        f"two {name} would be equal once stored, as the same instant or as their base type"
    )


def _encode_underlying_dict(encoder: cbor2.CBOREncoder, value: dict[Any, Any]) -> None:
    """Encode a subclass of dict as the plain dict that ``_check`` has walked. cbor2 6.2 would call
    the subclass's ``items()``, which may give another order (OrderedDict) or other values
    (MultiDict). The bits of the shape would then be applied to the wrong arrays.
    """
    encoder.encode_map(dict(dict.items(value)))


def _type_name(value: object) -> str:
    """The name of a value's type, with its module: ``numpy.bool`` is not ``bool``."""
    kind = type(value)
    return kind.__name__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__name__}"


def _check_atom(value: object, found: _Survey) -> int:
    """``_check`` for a value that contains no others, and is not of a ``PLAIN`` type."""
    atoms = _atoms()
    if type(value) not in atoms.TYPES:
        found.converted += 1
        if isinstance(value, (str, bytes)):
            return len(value)
        if isinstance(value, (int, float)):
            return 0
        if type(value) is Unencoded:
            raise ValueTooLarge(value.reason)
        if not isinstance(value, atoms.TYPES):
            raise TypeError(f"the default serializer has no encoding for {_type_name(value)}")
        _ENCODERS[type(value)] = atoms.encode_as_base
        value = atoms.as_base(value)
    size: int = atoms.check(value)
    if found.keeps_details and atoms.detail_of(value):
        found.has_details = True
        found.converted += 1
    return size


def _dump_with_details(value: object, shape: bytearray) -> bytes:
    from dynamokv.api.serializers import details

    item, encoded = details.dump(value, _ENCODERS)
    behind = _with_length(encoded) + _with_length(_HAS_DETAILS + _packed(shape))
    return item + behind + _DEFAULT_WITH_TUPLES


def _load_with_shape(data: bytes) -> object:
    """Decode a value that has tuples or details."""
    packed, end = _part_before(data, len(data) - _MARK_BYTES)
    # The slice drops ``0b``, and the leading 1 that ``_packed`` has added.
    shape = bin(int.from_bytes(packed))[3:]
    if packed.startswith(_HAS_DETAILS):
        from dynamokv.api.serializers import details

        encoded, end = _part_before(data, end)
        value = _load_closed(*details.tagged(data[:end], _load_closed(encoded)))
    else:
        value = _load_closed(data)
    return _with_tuples(value, iter(shape)) if "1" in shape else value


def _packed(shape: bytearray) -> bytes:
    """The bits as a number, with a leading 1 that preserves leading zeros."""
    return int(b"1" + shape, 2).to_bytes(len(shape) // 8 + 1)


def _with_length(part: bytes) -> bytes:
    return part + len(part).to_bytes(_LENGTH_BYTES)


def _part_before(data: bytes, end: int) -> tuple[bytes, int]:
    """Undo ``_with_length``: the part whose length field ends at ``end``, and the part's offset."""
    stop = end - _LENGTH_BYTES
    if (start := stop - int.from_bytes(data[stop:end])) <= 0:
        raise ValueError("the stored value is damaged")
    return data[start:stop], start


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
    """Decode a value without a mark, and refuse it if another serializer wrote it. Decoding alone
    does not show that: cbor2 ignores the bytes after an item, and text and numbers of other formats
    often begin with a valid item.
    """
    if data[:1] < _NESTED:
        value = _loads(data)
        is_ours = _dumps(value) == data
    else:
        # Decode as an array of the item and the mark: any bytes between them make this fail.
        value, last = _load_closed(_PAIR + data + _DEFAULT_ITEM)
        is_ours = last == _DEFAULT and not isinstance(value, _FOREIGN_TYPES)
    if not is_ours:
        raise ValueError("the stored value was not written by the default serializer")
    return value
