"""The options and names in an import's errors, written so that they can be pasted.

Rules:
    - An option is quoted for a shell, and never shortened.
    - A value that begins with a dash is joined to its option by ``=``, as in ``--table=-a``. As a
      separate word, the value would be read as another option.
"""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable
from difflib import get_close_matches
from itertools import islice
from typing import Any, Final

LISTED_NAMES_MAX: Final = 20
"""The most names that an error lists, so that it stays readable."""

NAME_CHARACTERS_MAX: Final = 300
"""A listed name is cut after this many characters. DynamoDB allows 255 for a table or a key."""

ACCEPT_MISSING: Final = "--accept-missing (in Python, accept_missing=True)"


class NeedsOption(ValueError):
    """Raised for an entry of a file that the import may accept if it is given another option. The
    message names that option. Unlike other messages about entries, this one is never shortened."""


def shell_word(text: str) -> str:
    """A text as one word for a shell. Characters that a terminal would not show are escaped."""
    if text.isprintable():
        return shlex.quote(text)
    escaped = (
        character
        if character.isprintable() and character not in "'\\"
        else "".join(f"\\x{byte:02x}" for byte in character.encode(errors="surrogatepass"))
        for character in text
    )
    return f"$'{''.join(escaped)}'"


def option(name: str, value: str) -> str:
    """An option with its value, as in ``--table 'my orders'``."""
    return f"{name}{'=' if value.startswith('-') else ' '}{shell_word(value)}"


def listed(names: Collection[Any]) -> str:
    """These names for an error, in quotes and with commas; at most ``LISTED_NAMES_MAX``."""
    first = ", ".join(f"{it!r:.{NAME_CHARACTERS_MAX}}" for it in islice(names, LISTED_NAMES_MAX))
    return f"{first} and others" if len(names) > LISTED_NAMES_MAX else (first or "none")


def nearest(wrong: str, names: Iterable[Any]) -> str | None:
    """The one of ``names`` of which ``wrong`` may be a misspelling, if any."""
    lowered = {name.lower(): name for name in names if type(name) is str and name != wrong}
    return next((lowered[it] for it in get_close_matches(wrong.lower(), lowered, n=1)), None)
