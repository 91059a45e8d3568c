"""Code generation: the functions that check, write and read a message, made from its declaration.

Interpreting a declaration for each message would be too slow, because every request encodes and
decodes several. So this module writes Python source for each type of message, and compiles it at
the first call, as ``dataclasses`` compiles methods. The result is as fast as code written by hand,
and the import compiles nothing. There are three functions for each message:

- ``WRITERS`` encode it as a CBOR list of its tag and its fields.
- ``READERS`` decode and validate its fixed form.
- ``CHECKS`` validate any other form, after cbor2 has decoded it.

A message is written in its *fixed form* if it has no text or topology, and each of its lists has
one item, as in nearly all traffic. That form is valid CBOR whose numbers and lengths have their
full width, so a ``Struct`` packs and unpacks it, and a value is copied only once. For example,
``Replicated(id=7)``, whose tag is 2, and its reader, in essence::

    82 02 1b 00 00 00 00 00 00 00 07

    def read_Replicated(frame, at, messages):
        if (end := at + 11) > len(frame): return
        head0, id_ = Struct(">3sQ").unpack_from(frame, at)
        if head0 != bytes.fromhex("82 02 1b"): return
        messages.append(Replicated(id_))
        return end

Rules:
    - Source text is made of declarations alone, never of what a peer has sent.
    - A reader accepts only what cbor2 and the check would accept, with the same result. For any
      other input it returns None. That input then goes to cbor2 and the check, which raise the
      error if it is malformed.
    - A reader catches no exception. It would have to check whether a signal handler has raised that
      exception, which costs more than reading a whole message.
"""

from __future__ import annotations

import struct
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum
from functools import lru_cache, partial
from typing import Any, Final

from dynamokv.util.interrupts import raise_interrupt
from dynamokv.wire import codec
from dynamokv.wire.declaration import U64_MAX, Bounds, WireField, fields_of
from dynamokv.wire.messages import Message
from dynamokv.wire.schema import TAG_OF

LARGE_BYTES: Final = 1 << 14
"""From this size on, copies are most of the cost of a record."""

# First bytes of CBOR items. The byte for ``true`` is ``_FALSE + 1``.
_U64 = b"\x1b"
_BYTES = b"\x5a"
_LIST_OF_ONE = b"\x81"
_FALSE = 0xF4

_LENGTH: Final = "I"
"""The format of ``struct`` for the length of a byte string."""

KEY_BYTES: Final = 3
"""The length of the prefix by which a message is looked up in ``READERS``."""

Writers = Mapping[type[Any], Callable[[Any], Sequence[bytes]]]
"""For each type of message, the function that returns the parts of its bytes."""

_Function = Callable[..., Any]
_Slot = tuple[str, bytes | WireField]
"""A format of ``struct``, and the constant bytes or the field that it stands for."""


class _Source:
    """The text of one function, and the objects that it names. The variable of a field is its name
    and an underscore."""

    def __init__(self, cls: type[Any]) -> None:
        self.cls = cls
        self.tag = TAG_OF[cls]
        self.fields = fields_of(cls)
        self.variables = "".join(f"{it.name}_, " for it in self.fields)
        self.lines: list[str] = []
        self._objects: dict[str, Any] = {}

    def bind(self, value: object) -> str:
        """Make an object available to the function. Returns its name there."""
        name = f"object{len(self._objects)}"
        self._objects[name] = value
        return name

    def compile(self, verb: str, parameters: str) -> _Function:
        name = f"{verb}_{self.cls.__name__}"
        text = "\n    ".join([f"def {name}({parameters}):", *self.lines])
        exec(compile(text, f"<dynamokv {name}>", "exec"), self._objects)  # noqa: S102
        function: _Function = self._objects[name]
        return function

    def conditions(self, value: str, kind: Any, limits: Bounds) -> Iterator[str]:
        """All that a value of the right type must fulfil, except that a number has 64 bits."""
        measure = value if kind is int else f"len({value})"
        if limits.least:
            yield f"{measure} >= {limits.least}"
        if limits.most not in (None, U64_MAX):
            yield f"{measure} <= {limits.most}"
        if limits.test:
            yield f"{self.bind(limits.test)}({value})"
        if limits.distinct:
            yield f"(len({value}) < 2 or len(set({value})) == len({value}))"

    def message(self, values: str) -> str:
        """The expression for the message with these fields, validated if it has that method."""
        made = f"{self.bind(tuple.__new__)}({self.bind(self.cls)}, ({values}))"
        if not hasattr(self.cls, "validate"):
            return made
        self.lines.append(f"(message := {made}).validate()")
        return "message"


# --- checking what cbor2 has decoded --------------------------------------------------------------


def _expected(kind: Any, limits: Bounds) -> str:
    """The limits in words, for an error."""
    measure = "a value" if kind is int else "a length"
    parts = (
        f"the type {kind.__name__}",
        limits.most and f"{measure} from {limits.least} to {limits.most}",
        limits.least and not limits.most and f"{measure} of at least {limits.least}",
        limits.test and f"contents that pass {limits.test.__name__}",
        limits.distinct and "no item twice",
    )
    return ", ".join(it for it in parts if isinstance(it, str))


def _completed(cls: type[Any], count: int, item: list[Any]) -> list[Any]:
    """Append the defaults of fields that the sender's version does not have."""
    defaults = [it.value if isinstance(it, Enum) else it for it in cls._field_defaults.values()]
    missing = count + 1 - len(item)
    if not 0 < missing <= len(defaults):
        raise ValueError(
            f"malformed {cls.__name__} message: it has {len(item) - 1} fields instead of {count}"
        )
    return item + defaults[-missing:]


def _make_check(cls: type[Any]) -> _Function:
    """``check(item)`` returns the message for a list of its tag and its fields."""
    source = _Source(cls)
    add = source.lines.append
    count = len(source.fields)

    def require(condition: str, field: str, what: str, indent: str = "") -> None:
        text = f"malformed message: the field {cls.__name__}.{field} must have {what}"
        add(f"{indent}if not ({condition}): raise ValueError({text!r})")

    def test(value: str, kind: Any, limits: Bounds) -> tuple[str, str]:
        """The condition for a valid value, as source text and in words."""
        is_typed = f"type({value}) is {kind.__name__}"
        if kind is int:
            is_typed += f" and not {value} >> 64"
        further = source.conditions(value, kind, limits)
        return " and ".join([is_typed, *further]), _expected(kind, limits)

    add(f"if len(item) != {count + 1}: item = {source.bind(partial(_completed, cls, count))}(item)")
    add(f"_, {source.variables} = item")
    for name, kind, limits, of_list, parallel_to, may_be_empty, enum in source.fields:
        if of_list is None:
            condition, what = test(f"{name}_", kind, limits)
            require(condition, name, what)
            if enum:
                add(f"{name}_ = {source.bind(enum)}({name}_)")
            continue
        require(f"type({name}_) is list", name, "the type list")
        if kind is not Any:
            add(f"for each in {name}_:")
            condition, what = test("each", kind, limits)
            require(condition, name, f"items with {what}", indent="    ")
        # After the items, because only those of the right type can be put into a set.
        for condition in source.conditions(f"{name}_", list, of_list):
            require(condition, name, _expected(list, of_list))
        if parallel_to:
            condition = f"len({name}_) == len({parallel_to}_)"
            if may_be_empty:
                condition += f" or not {name}_"
            require(condition, name, f"as many items as {parallel_to}")
    add(f"return {source.message(source.variables)}")
    return source.compile("check", "item")


# --- the fixed form -------------------------------------------------------------------------------


@lru_cache(maxsize=256)
def list_of(length: int) -> bytes:
    """The CBOR head of a list of this length."""
    # Each 0 takes one byte, so cutting them off leaves the head.
    return codec.encode([0] * length)[: -length or None]


def _start(cls: type[Any]) -> bytes:
    """The head of a message's list, and its tag."""
    return list_of(1 + len(cls._fields)) + codec.encode(TAG_OF[cls])


def _runs(source: _Source) -> list[list[_Slot]]:
    """The layout of a message's fixed form, split into *runs*: stretches of fixed size that one
    ``Struct`` can pack. The list is empty if the message has no fixed form.

    A byte string of variable length ends its run: the run has the length, in the format
    ``_LENGTH``, and the bytes follow.
    """
    runs: list[list[_Slot]] = [[]]
    constant = _start(source.cls)
    for field in source.fields:
        length = field.limits.most
        if field.type is int:
            head = _U64
            format = "Q"
        elif field.type is bool:
            head = b""
            format = "B"
        elif field.type is not bytes or (field.of_list and field.of_list.least > 1):
            return []
        elif length == field.limits.least:
            head = _BYTES + length.to_bytes(4)
            format = f"{length}s"
        else:
            head = _BYTES
            format = _LENGTH
        constant += _LIST_OF_ONE + head if field.of_list else head
        if constant:
            runs[-1].append((f"{len(constant)}s", constant))
        runs[-1].append((format, field))
        constant = b""
        if format == _LENGTH:
            runs.append([])
    return [run for run in runs if run]


def _struct(run: list[_Slot]) -> struct.Struct:
    return struct.Struct(">" + "".join(format for format, _ in run))


def _look_up(source: _Source, field: WireField) -> str:
    """Source text for a condition that reads an enum field by looking its bytes up in a dict. That
    takes half the time of a ``Struct``."""
    assert field.enum is not None
    assert field.limits.most is not None
    numbers = range(field.limits.least, field.limits.most + 1)
    find = source.bind({_U64 + it.to_bytes(8): field.enum(it) for it in numbers}.get)
    return f"({field.name}_ := {find}(frame[at : (end := at + 9)])) is not None"


def _make_reader(cls: type[Any]) -> _Function:
    """``read(frame, at, messages)`` appends the message that begins at this position, and returns
    where it ends. If the frame is truncated, that position may lie beyond the frame's end. It
    returns None if the message is not in the fixed form."""
    source = _Source(cls)
    add = source.lines.append
    runs = _runs(source)
    if not runs:
        return read_nothing
    last = source.fields[-1]
    # If the last run consists only of a CBOR head and an enum, ``_look_up`` reads it without a
    # ``Struct``.
    enum_run = runs.pop() if last.enum and len(runs) > 1 and len(runs[-1]) == 2 else None
    for run in runs:
        # Unpack the run: a constant into ``head<i>``, to be compared, a field into its variable.
        layout = _struct(run)
        targets = [
            f"head{at}" if isinstance(it, bytes) else f"{it.name}_"
            for at, (_, it) in enumerate(run)
        ]
        heads = {f"head{at}": it for at, (_, it) in enumerate(run) if isinstance(it, bytes)}
        add(f"if (end := at + {layout.size}) > len(frame): return")
        add(f"{', '.join(targets)}, = {source.bind(layout.unpack_from)}(frame, at)")
        add(f"if [{', '.join(heads)}] != {source.bind([*heads.values()])}: return")
        last_format, _ = run[-1]
        ends_with_bytes = last_format == _LENGTH
        if ends_with_bytes:  # Their variable holds their length so far.
            add(f"{targets[-1]} = frame[end : (at := end + {targets[-1]})]")
    # Source text: what the fields must fulfil, and the arguments from which the message is made.
    conditions = []
    values = ""
    for name, kind, limits, of_list, _, _, enum in source.fields:
        value = f"{name}_"
        if enum_run and name == last.name:
            conditions.append(_look_up(source, last))
        elif enum:
            conditions += source.conditions(value, kind, limits)
            value = f"{source.bind(enum)}({value})"
        elif kind is bool:
            conditions.append(f"{value} in {_FALSE, _FALSE + 1}")
            value += f" != {_FALSE}"
        elif kind is bytes and limits.least == limits.most:
            conditions += source.conditions(value, kind, Bounds(test=limits.test))
        else:
            conditions += source.conditions(value, kind, limits)
        values += f"[{value}], " if of_list else f"{value}, "
    add(f"if not ({' and '.join(conditions) or True}): return")
    add(f"messages.append({source.message(values)})")
    add("return at" if ends_with_bytes and not enum_run else "return end")
    return source.compile("read", "frame, at, messages")


def read_nothing(frame: bytes, at: int, messages: list[Message]) -> None:
    """The reader for all that has no fixed form."""


def _in_parts(item: Any) -> list[bytes]:
    """Encode an item so that a large byte string stays a part of its own."""
    if type(item) is list and len(item) == 1 and type(item[0]) is bytes:
        return [_LIST_OF_ONE + _BYTES + len(item[0]).to_bytes(4), item[0]]
    return [codec.encode(item)]


def _write_large(*item: Any) -> list[bytes]:
    """For a message with one large record, which cbor2 would copy several times."""
    return [list_of(len(item)), *(part for it in item for part in _in_parts(it))]


def _write_fixed(source: _Source, runs: list[list[_Slot]]) -> None:
    """Add the lines that return the fixed form, if the message has it."""
    parts = ""
    conditions = [f"len({it.name}_) == 1" for it in source.fields if it.of_list]
    for run in runs:
        arguments = []
        for format, it in run:
            if isinstance(it, bytes):
                arguments.append(repr(it))
                continue
            value = f"{it.name}_[0]" if it.of_list else f"{it.name}_"
            arguments.append(
                {_LENGTH: f"len({value})", "B": f"{_FALSE} + {value}"}.get(format, value)
            )
            if format.endswith("s"):  # ``pack`` would cut or pad it
                conditions.append(f"len({value}) == {it.limits.most}")
        parts += f"{source.bind(_struct(run).pack)}({', '.join(arguments)}), "
        if format == _LENGTH:
            parts += f"{value}, "
    # A field that does not fit is left to cbor2, so that the receiver says what is wrong with it.
    source.lines += (
        "try:",
        f"    if {' and '.join(conditions) or True}: return {parts}",
        f"except {source.bind((struct.error, TypeError))} as error:",
        f"    {source.bind(raise_interrupt)}(error)",
    )


def _make_writer(cls: type[Any]) -> _Function:
    """``write(message)`` returns the parts of its bytes. A value stays a part of its own, so that
    only the frame copies it."""
    source = _Source(cls)
    add = source.lines.append
    add(f"({source.variables}) = message")
    if runs := _runs(source):
        _write_fixed(source, runs)
    for name, kind, limits, of_list, *_ in source.fields:
        # Add a faster path for a single large record or value. Such a field is a list of byte
        # strings with neither ``test`` nor ``is_data``. That excludes keys, which have a ``test``,
        # and short labels such as checksums, which set ``is_data`` to False.
        if of_list and kind is bytes and limits.test is None and limits.is_data is None:
            add(f"if len({name}_) == 1 and len({name}_[0]) >= {LARGE_BYTES}:")
            add(f"    return {source.bind(_write_large)}({source.tag}, *message)")
    add(f"return ({source.bind(codec.encode)}(({source.tag}, *message)),)")
    return source.compile("write", "message")


# --- the tables -----------------------------------------------------------------------------------


def _table(make: _Function, key_of: Callable[[type[Any]], Any]) -> dict[Any, _Function]:
    """A function for each message, which is made when it is first called."""

    def first_call(cls: type[Any], *arguments: Any) -> Any:
        function = table[key_of(cls)] = make(cls)
        return function(*arguments)

    table: dict[Any, _Function] = {key_of(cls): partial(first_call, cls) for cls in TAG_OF}
    return table


WRITERS: Final = _table(_make_writer, lambda cls: cls)
CHECKS: Final = _table(_make_check, TAG_OF.__getitem__)

READERS: Final = _table(_make_reader, lambda cls: (_start(cls) + _U64)[:KEY_BYTES])
"""The readers, by the first ``KEY_BYTES`` bytes of a message: the head of its list, and its tag. A
tag below 24 takes only one byte, so the key then also includes the first byte of the message's
id."""


def check_all(items: list[Any], old_checks: Mapping[int, _Function] = {}) -> list[Message]:
    """Validate decoded CBOR items, and return them as messages. ``old_checks`` take the place
    of ``CHECKS`` for the tags that have another form in the previous release.

    Raises:
        ValueError: unknown tag, wrong number of fields, or a field outside of its limits.
    """
    messages = []
    for item in items:
        if type(item) is not list or not item or type(tag := item[0]) is not int:
            raise ValueError("malformed message: it must be a list that starts with an integer tag")
        if not (check := old_checks.get(tag) or CHECKS.get(tag)):
            raise ValueError(f"unknown message tag {tag}: the sender may run a newer release")
        messages.append(check(item))
    return messages
