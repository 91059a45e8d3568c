"""The notation of ``--sort-key`` and ``query``: the parts of a ``sort_key``, with commas between.

A part is a number, a date or time in ISO 8601, a UUID, or else text. A part in double quotes is
always text. To put a double quote inside such a part, write it twice, as in CSV.
"""

from __future__ import annotations

import re
from datetime import date, datetime
from decimal import Decimal, InvalidOperation
from typing import Final
from uuid import UUID

from dynamokv import InvalidKey, sort_key
from dynamokv.api.ordered.sort_keys import SortKeyPart, is_sort_key

_PART: Final = r'\s*"(?:[^"]|"")*"\s*,|[^",]+,'
_NUMBER: Final = r"[-+]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][-+]?[0-9]+)?"
_DATE: Final = r"[0-9]{4}-[0-9]{1,2}-[0-9]{1,2}"
_UUID: Final = r"(?i)[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"


def parse_sort_key(word: str) -> str:
    """The sort key with the parts in this word. A word that is an encoded sort key already, as
    ``keys`` prints one, is returned unchanged. Raises ``InvalidKey``."""
    return word if is_sort_key(word) else sort_key(*parse_parts(word))


def parse_parts(word: str) -> tuple[SortKeyPart, ...]:
    """The parts that a word stands for. Raises ``InvalidKey``."""
    parts = re.findall(_PART, f"{word},")
    if "".join(parts) != f"{word},":
        raise InvalidKey(
            f"{word!r:.80} has an empty part or a stray quote: write parts as in "
            '2027-01-09,7,"tea, green"'
        )
    return tuple(_parsed(it.removesuffix(",").strip()) for it in parts)


def _parsed(part: str) -> SortKeyPart:
    if part.startswith('"'):
        return part[1:-1].replace('""', '"')
    try:
        if re.fullmatch(_NUMBER, part):
            return Decimal(part)
        if re.fullmatch(_DATE, part):
            return date.fromisoformat(part)
        if not re.match(f"{_DATE}[T ][0-9]", part):
            return UUID(part) if re.fullmatch(_UUID, part) else part
        moment = datetime.fromisoformat(part)
    except ValueError, InvalidOperation:
        raise InvalidKey(
            f"{part!r:.80} is no valid number, date or time: write 7.5, 2027-01-09 or "
            "2027-01-09T12:00Z, or put text in double quotes"
        ) from None
    if moment.tzinfo is None:
        raise InvalidKey(f"{part!r} has no time zone: add Z for UTC, or an offset such as +01:00")
    return moment
