"""Glob patterns as Redis matches them: ``*``, ``?``, ``[a-c]``, ``[^a]``, and ``\\`` to escape.

``fnmatch`` differs: it negates with ``!``, and has no escape. As in Redis, a pattern is matched
against the bytes of a key.
"""

from __future__ import annotations

import re
from typing import Final

_TOKEN: Final = re.compile(rb"\[(\^?)((?:\\.|[^\]]-.|[^\]])*)\]?|\\?(.)", re.DOTALL)
"""One token of a pattern: a set in brackets, with its ``^`` and its content, or else one byte."""
_IN_SET: Final = re.compile(rb"\\(.)|(.)-(.)|(.)", re.DOTALL)
"""One item of such a set: an escaped byte, a range, or a plain byte."""
_SPECIAL: Final = re.compile(r"[*?\[\\]")


def escaped(text: str) -> str:
    """A pattern that matches only this text."""
    return _SPECIAL.sub(r"\\\g<0>", text)


class Pattern:
    """A glob pattern.

    Attributes:
        prefix: the text that every match begins with.
    """

    def __init__(self, pattern: str) -> None:
        self.prefix = _SPECIAL.split(pattern, maxsplit=1)[0]
        parts = [b""]  # what is between the stars
        for token in _TOKEN.finditer(pattern.encode()):
            if token[0] == b"*":
                parts.append(b"")
            else:
                parts[-1] += _one_byte(token)
        # Each inner part is an atomic group (no backtracking), so that many stars take linear time.
        inner = b"".join(b"(?>.*?%b)" % part for part in parts[1:-1])
        last = b".*" + parts[-1] if len(parts) > 1 else b""
        self._expression = re.compile(parts[0] + inner + last, re.DOTALL)

    def matches(self, key: str | bytes) -> bool:
        """Whether the whole key matches."""
        return bool(self._expression.fullmatch(key.encode() if isinstance(key, str) else key))


def _one_byte(token: re.Match[bytes]) -> bytes:
    """The regular expression for a token other than a star."""
    negated, listed, literal = token.groups()
    if literal is not None:
        return b"." if token[0] == b"?" else re.escape(literal)
    ranges = b""
    for item in _IN_SET.finditer(listed):
        ends = b"".join(item.groups(b""))
        ranges += rb"\x%02x-\x%02x" % (min(ends), max(ends))
    if not ranges:
        return b"." if negated else b"(?!)"  # ``[^]`` matches any byte, and ``[]`` none.
    return b"[%b%b]" % (negated, ranges)
