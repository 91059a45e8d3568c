"""Streaming readers of JSON Lines, and of JSON documents of any size.

The standard library decodes each entry. Only the brackets and commas between entries are read here.

Rules:
    - A document is a sequence of entries and arrays of entries, or one object that maps keys to
      values.
    - An object is such a map only if it is alone in its file, and does not look like an entry. So a
      misspelt entry is refused, and does not become two keys.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from dynamokv.backup.exchange.entries import FIELDS, ITEM_FIELDS, Foreign
from dynamokv.backup.exchange.file_input import Entries, PeekableFile, Text, TooLarge, located

_DECODER: Final = json.JSONDecoder()

_TOKEN_CHARACTERS: Final = 12
"""An error this close to the end of the buffer may be a token that is cut off there. The longest
are ``-Infinity`` and an escaped surrogate pair."""

_ENTRY_MEMBERS_MAX: Final = 16
"""An object with more members is no entry, even if one of them is named ``key`` or ``value``."""

_LOOKAHEAD_CHARACTERS: Final = 1 << 18
"""A first object of more characters is judged by its first members, and not decoded twice."""

_REST_OF_A_NUMBER: Final = re.compile(r"[.eE+-]*\Z")
_NO_SPACE: Final = re.compile(r"\S")
_NO_SEPARATOR: Final = re.compile(r"[^\s,:]")
_STARTS_WITH_A_FIELD: Final = re.compile(rf'\{{\s*"(?:{"|".join(FIELDS + ITEM_FIELDS)})"')


def read_lines(content: PeekableFile) -> Entries:
    """One entry from each line that is not blank."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        while text.skip_space():
            line = text.peek_line()
            try:
                entry = json.loads(line)
            except json.JSONDecodeError as error:
                where = f"{error.msg} at column {error.pos + 1}"
                raise ValueError(f"the line is not a complete JSON object: {where}") from None
            yield f"line {text.line}", entry
            text.take(len(line))
            text.begin_entry()


def read_document(content: PeekableFile) -> Entries:
    """The entries of a document, however it is divided into lines."""
    text = Text(content)
    with located(lambda: f"line {text.line}"):
        if text.skip_space() == "{" and _is_map(text):
            yield from _map(text)
            if text.skip_space():
                raise ValueError("more text follows the object of keys and values")
        while start := text.skip_space():
            if start == "[":
                for number in _parts(text, "]"):
                    yield f"line {text.line}, entry {number}", _value(text)
            else:
                yield f"line {text.line}", _value(text)
            text.begin_entry()


def _is_map(text: Text) -> bool:
    """Whether the object that begins here maps keys to values."""
    try:
        found, size = _peek_value(text, _LOOKAHEAD_CHARACTERS)
        if len(found) <= _ENTRY_MEMBERS_MAX and ("key" in found or "value" in found):
            return False
        while not _NO_SPACE.search(text.buffer, text.at + size):
            if not text.read_more():
                return True
    except TooLarge:
        return not _STARTS_WITH_A_FIELD.match(text.buffer, text.at) or _has_many_members(text)
    return False


def _has_many_members(text: Text) -> bool:
    """Whether the buffer has more members of the object that begins here than an entry has."""
    end = text.at + 1
    for _ in range(2 * (_ENTRY_MEMBERS_MAX + 1)):
        if not (start := _NO_SEPARATOR.search(text.buffer, end)):
            return False
        try:
            _, end = _DECODER.raw_decode(text.buffer, start.start())
        except json.JSONDecodeError:
            return False
    return True


def _map(text: Text) -> Entries:
    for number in _parts(text, "}"):
        where = f"line {text.line}, entry {number}"
        key = _value(text)
        if type(key) is not str:
            raise ValueError("the text is not valid JSON: a key must be in double quotes")
        _expect(text, ":")
        yield where, {"key": key, "value": Foreign(_value(text))}


def _parts(text: Text, closing: str) -> Iterator[int]:
    """Stop at each part of the array or object that begins here, and yield its number."""
    text.take(1)
    if text.skip_space() == closing:
        text.take(1)
        return
    number = 0
    while not number or _expect(text, "," + closing) == ",":
        number += 1
        text.begin_entry()
        text.skip_space()
        yield number


def _expect(text: Text, characters: str) -> str:
    found = text.skip_space()
    if not found or found not in characters:
        wanted = " or ".join(map(repr, characters))
        instead = repr(found) if found else "the end of the file"
        raise ValueError(f"the text is not valid JSON: expected {wanted}, found {instead}")
    return text.take(1)


def _value(text: Text) -> Any:
    text.skip_space()
    value, size = _peek_value(text)
    text.take(size)
    return value


def _peek_value(text: Text, bound: int | None = None) -> tuple[Any, int]:
    """The value that begins here, and its number of characters. Raises ``TooLarge`` instead of
    reading on beyond ``bound``."""
    while True:
        try:
            value, end = _DECODER.raw_decode(text.buffer, text.at)
        except json.JSONDecodeError as error:
            is_near_end = len(text.buffer) - error.pos <= _TOKEN_CHARACTERS
            if is_near_end or error.msg.startswith("Unterminated"):
                if bound and len(text.buffer) - text.at > bound:
                    raise TooLarge(bound) from None
                if text.read_more():
                    continue
            line = text.line + text.buffer.count("\n", text.at, error.pos)
            reason = error.msg.removesuffix(" at")
            raise ValueError(f"the text is not valid JSON: {reason} in line {line}") from None
        may_go_on = type(value) in (int, float) and _REST_OF_A_NUMBER.match(text.buffer, end)
        if not (may_go_on and text.read_more()):
            return value, end - text.at
