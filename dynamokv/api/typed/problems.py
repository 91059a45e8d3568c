"""Descriptions of errors that name fields and types, but no values, which may be secret.

A typed bucket (one with ``type=``) validates its values with pydantic, whose errors quote their
input. The bucket's own errors use ``describe`` instead, because they may end up in logs.

Rules:
    - A validator of the application may quote the value in its message. So only those parts of the
      message are shown that are string literals of the function which raised it. For ``f"bad token
      {value}"``, that is ``bad token ...``.
    - No error with one of these descriptions is chained to the original, which quotes the value.
"""

from __future__ import annotations

import re
import traceback
from typing import Any, Final

from pydantic import ValidationError

from dynamokv.api.typed.differences import Path

PROBLEMS_SHOWN_MAX: Final = 5
"""A message shows at most this many problems, because a list may have one in each of its items."""

HIDDEN: Final = "..."

_TOO_DEEP: Final = ("Circular reference detected", "Maximum serialization depth exceeded")
"""How pydantic's messages begin if a value contains itself, or is nested too deeply."""

_LITERAL_LENGTH_MIN: Final = 3
"""Shorter string literals are not shown, because they could match a part of a secret by chance."""

_FROM_THE_VALUE: Final = ("error", "tag")
"""The parameters of pydantic's messages that may quote the value. All others describe the type."""


def describe(error: BaseException, schema: object) -> str:
    """What is wrong with a value of the type that has this core schema."""
    if isinstance(error, RecursionError) or str(error).startswith(_TOO_DEEP):
        return "it is nested too deeply, or contains itself"
    if not isinstance(error, ValidationError):
        return f"{type(error).__name__}: {_literal_parts(error)}"
    found = error.errors(include_input=False)
    problems = [at(it["loc"], _message(it), schema) for it in found[:PROBLEMS_SHOWN_MAX]]
    if len(found) > PROBLEMS_SHOWN_MAX:
        problems.append(f"and {len(found) - PROBLEMS_SHOWN_MAX} more")
    return "; ".join(problems)


def at(path: Path, problem: str, schema: object) -> str:
    """The problem, prefixed with its path within the value. If the type contains secrets, the dict
    keys in the path are hidden, because they may be secret too.
    """
    steps = [str(step) for step in path]
    # The schema's text names types such as ``SecretStr``, and all declared fields. With secrets, a
    # step is shown only if it is an integer or occurs in that text.
    text = repr(schema)
    if "Secret" in text:
        steps = [str(it) if type(it) is int or repr(it) in text else HIDDEN for it in path]
    return f"{'.'.join(steps)}: {problem}" if steps else problem


def _message(problem: Any) -> str:
    if "url" not in problem:  # a ``PydanticCustomError``, whose text may be anything
        return f"Input is not valid ({problem['type']})"
    message: str = problem["msg"]
    for name in _FROM_THE_VALUE:
        quoted = problem.get("ctx", {}).get(name, "")
        shown = _literal_parts(quoted) if isinstance(quoted, BaseException) else HIDDEN
        if str(quoted):
            message = message.replace(str(quoted), shown, 1)
    return message


def _literal_parts(error: BaseException) -> str:
    """The message of an error. If parts of it are hidden, the place where it was raised follows."""
    message = str(error)
    places = [*traceback.walk_tb(error.__traceback__)]
    if not places:
        return HIDDEN
    frame, line = places[-1]
    literals = [it for it in frame.f_code.co_consts if isinstance(it, str)]
    if message in literals:
        return message
    literals = [it for it in literals if len(it) >= _LITERAL_LENGTH_MIN]
    pattern = "|".join(map(re.escape, sorted(literals, key=len, reverse=True)))
    parts = re.split(f"({pattern})", message) if literals else [message]
    # ``re.split`` with a group puts the matched literals at the odd positions.
    shown = "".join(part if number % 2 else part and HIDDEN for number, part in enumerate(parts))
    return f"{shown} (raised in {frame.f_code.co_qualname}, line {line})"
