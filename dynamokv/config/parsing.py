"""Parsers for single settings: each converts a value to the type of its field, and checks it.

Text comes from the environment, a file or a caller. Every unambiguous spelling is accepted.
Editors, secret stores and ``--env-file`` leave blanks, line ends and quotes around a value, and the
parsers remove these. Such tools may also leave a *remark*: a comment at the end of the line, as in
``/srv/ring  # the data``. A remark is refused instead of removed, because a directory or a ring may
really have the whole text as its name.

If a value is invalid, the parser raises ``ValueError``. The caller puts the name of the setting
before the message: "weight" and "must be a whole number, not 'x'".

The application's signal handler may interrupt a parser with an exception of any class, which must
not be mistaken for an invalid value. So ``except`` clauses call ``raise_interrupt``, which raises
the exception again if it came from a signal handler, and otherwise returns. ``ignoring`` is like
``contextlib.suppress``, but never suppresses an exception from a signal handler.
"""

from __future__ import annotations

import inspect
import operator
import os
import re
import sys
import unicodedata
from annotationlib import Format
from collections.abc import Callable, Iterable, Mapping
from math import inf
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from dynamokv import limits
from dynamokv.errors import UsageError, repr_of
from dynamokv.security.secret import SECRET_PREFIX, NotASecret, Secret
from dynamokv.types import Consistency, Durability, RateLimit
from dynamokv.util.addresses import is_only_for_binding, spelled, split_address, with_port
from dynamokv.util.durations import in_seconds
from dynamokv.util.interrupts import ignoring, raise_interrupt
from dynamokv.version import PREVIOUS_RELEASE

type Parser = Callable[[Any], Any]

_TRUE: Final = frozenset({"1", "true", "yes", "on", "y", "t"})
_FALSE: Final = frozenset({"0", "false", "no", "off", "n", "f"})
_INVISIBLE: Final = "\ufeff\u200b\u2060"
"""A byte order mark, and characters that are copied from web pages. ``str.strip`` does not remove
them."""

QUOTES: Final = "\"'`\u2018\u2019\u201c\u201d"

_REMARK: Final = rf"(?:^|(?<=[\s{QUOTES}]))#"
"""Matches a ``#`` that may begin a remark. A ``#`` within a word, as in ``/srv/c#``, never does."""

REMARK_ADVICE: Final = "move the remark to a line of its own that begins with '#'"

NO_DATABASES: Final = (
    "only Redis has numbered databases. To keep two caches apart, give each its own prefix: "
    "KEY_PREFIX in Django, CACHE_KEY_PREFIX in Flask-Caching, or else key_prefix or a bucket"
)

_SECONDS: Final = {
    **dict.fromkeys(("ms", "milliseconds"), 0.001),
    **dict.fromkeys(("s", "sec", "second", "seconds"), 1),
    **dict.fromkeys(("m", "min", "minute", "minutes"), 60),
    **dict.fromkeys(("h", "hour", "hours"), 3600),
    **dict.fromkeys(("d", "day", "days"), 86_400),
}
_BYTES: Final = {"b": 1} | {
    prefix + unit: base**power
    for unit, base in (("b", 1000), ("ib", 1024), ("i", 1024))
    for power, prefix in enumerate("kmgt", start=1)
}


# --- combinations ---------------------------------------------------------------------------------


def optional(parser: Parser) -> Parser:
    return lambda value: None if value is None else parser(value)


def or_off(parser: Parser) -> Parser:
    """Accept ``off`` as well, as None: a file or an environment variable cannot hold None."""

    def parse(value: Any) -> Any:
        if value is None or (isinstance(value, str) and unquoted(value).lower() == "off"):
            return None
        try:
            return parser(value)
        except ValueError as error:
            raise_interrupt(error)
            raise ValueError(f"{error} ('off' switches it off)") from None

    return parse


def zero_or(parser: Parser) -> Parser:
    """Accept a duration of 0 as well. ``off`` also means 0."""
    parse_or_off = or_off(parser)

    def parse(value: Any) -> Any:
        with ignoring(ValueError):
            if seconds(value) == 0:
                return 0.0
        return parse_or_off(value) or 0.0

    return parse


def within(parser: Parser, low: float, high: float) -> Parser:
    """Accept only numbers between the bounds, both inclusive."""

    def parse(value: Any) -> Any:
        number = parser(value)
        if not low <= number <= high:
            raise ValueError(f"must be between {low} and {high}, not {_shown(value)}")
        return number

    return parse


def _shown(number: object) -> str:
    """A number as it was written, without quotes."""
    return repr_of(number) if type(number) is int else str(number)


# --- text and numbers -----------------------------------------------------------------------------


def stripped(value: str) -> str:
    """Remove blanks, line ends and byte order marks around a text."""
    return value.strip().strip(_INVISIBLE).strip()


def unquoted(value: str) -> str:
    """Strip a string and the quotes around it, which ``--env-file`` leaves in place."""
    value = stripped(value)
    if len(value) > 1 and value[0] == value[-1] and value[0] in "\"'":
        return stripped(value[1:-1])
    return value


def has_remark(value: object) -> bool:
    """Whether a text has a remark outside of its quotes. A number, as in ``rack #3``, is no
    remark."""
    if not isinstance(value, str):
        return False
    outside = re.sub(r"""(?s)^(["']).*?\1""", "", stripped(value))
    return re.search(rf"{_REMARK}(?!\d)", outside) is not None


def text(value: Any) -> str:
    if not isinstance(value, str):
        raise ValueError(f"must be a string, not {repr_of(value)}")
    try:
        value.encode()
    except UnicodeEncodeError:
        raise ValueError(
            f"must be a string that can be encoded as UTF-8, not {repr_of(value)}"
        ) from None
    return stripped(value)


def name(value: Any) -> str:
    found = unquoted(text(value))
    if not 0 < len(found.encode()) <= limits.BUCKET_NAME_BYTES_MAX:
        raise ValueError(
            f"must be 1 to {limits.BUCKET_NAME_BYTES_MAX} bytes long, not {repr_of(value)}"
        )
    return found


def region(value: Any) -> str:
    """The name of a region, in lower case, so that ``EU`` and ``eu`` are one region."""
    found = " ".join(unicodedata.normalize("NFKC", name(value)).lower().split())
    if not found.isprintable():
        raise ValueError(f"must be a name without invisible characters, not {repr_of(value)}")
    return name(found)


def rollback_release(value: Any) -> str:
    """The version of the previous release. Its last number may be left out, as in 1.2 for 1.2.0."""
    word = unquoted(value if isinstance(value, str) else repr_of(value))
    if word not in (PREVIOUS_RELEASE, PREVIOUS_RELEASE.rpartition(".")[0]):
        raise ValueError(
            f"must be {PREVIOUS_RELEASE!r}, the only release to which a ring can go back, not "
            f"{repr_of(value)}"
        )
    return PREVIOUS_RELEASE


def integer(value: Any) -> int:
    with ignoring(TypeError, ValueError):
        if isinstance(value, str):
            return int(unquoted(value))
        if not isinstance(value, bool):
            return operator.index(value)
    raise ValueError(f"must be a whole number, not {repr_of(value)}")


def power_of_two(value: Any) -> int:
    number = integer(value)
    if number & (number - 1):
        raise ValueError(f"must be a power of two, not {_shown(value)}")
    return number


def number_of_bytes(value: Any) -> int:
    """A number of bytes, also with a unit: ``64MiB``."""
    found = _with_unit(value, _BYTES)
    if found is not None and found < inf:
        return round(found)
    with ignoring(ValueError):
        return integer(value)
    raise ValueError(f"must be a number of bytes, such as 67108864 or 64MiB, not {repr_of(value)}")


def seconds(value: Any) -> float:
    """A number of seconds, a ``timedelta``, or a text with a unit: ``500ms``."""
    found = _with_unit(value, _SECONDS)
    if found is not None:
        return found
    with ignoring(TypeError, ValueError, OverflowError):
        if not isinstance(value, bool):
            return float(unquoted(value) if isinstance(value, str) else in_seconds(value))
    raise ValueError(f"must be a number of seconds, such as 0.5 or 500ms, not {repr_of(value)}")


def cache_timeout(value: Any) -> float:
    """``seconds`` for the timeout of a cache entry. Raises ``UsageError``."""
    with ignoring(ValueError):
        if abs(found := seconds(value)) < inf:
            return found
    raise UsageError(
        f"timeout must be a number of seconds, such as 3600 or '1h', not {repr_of(value)}"
    )


def _with_unit(value: Any, units: dict[str, float] | dict[str, int]) -> float | None:
    if not isinstance(value, str):
        return None
    found = re.fullmatch(r"(\d+(?:\.\d+)?)\s*([a-z]+)", unquoted(value).lower(), re.ASCII)
    if found is None or found[2] not in units:
        return None
    number, unit = found.groups()
    return float(number) * units[unit]


def rate_limit(value: Any) -> RateLimit:
    """A rate limit, a text such as ``100/s 5MiB/s burst 0.5s``, or a number of calls a second."""
    limit = value
    if isinstance(value, str):
        limit = _rate_limit_in(unquoted(value).lower())
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        limit = RateLimit(calls=value)
    if isinstance(limit, RateLimit):
        rates = [rate for rate in (limit.calls, limit.bytes) if rate is not None]
        with ignoring(TypeError):
            if rates and all(0 < rate <= sys.float_info.max for rate in (*rates, limit.burst)):
                return limit
    raise ValueError(
        f"must be a rate, such as 100/s or '100/s 5MiB/s burst 0.5s', not {repr_of(value)}"
    )


def _rate_limit_in(text: str) -> RateLimit | None:
    found = dict[str, float]()
    # The last alternative matches any other word. Its groups are empty, so ``float`` refuses it.
    for rate, unit, burst in re.findall(
        r"([\d.]+)\s*([a-z]*)\s*/\s*s\b|burst\s*([\d.]+\s*[a-z]*)|[^\s,;]+", text, re.ASCII
    ):
        try:
            if burst:
                found["burst"] = seconds(burst)
            elif unit in ("", "calls"):
                found["calls"] = float(rate)
            else:
                found["bytes"] = number_of_bytes(rate + unit)
        except ValueError as error:
            raise_interrupt(error)
            return None
    return RateLimit(**found)


def rate_limits(value: Any) -> tuple[tuple[str, RateLimit], ...]:
    """Rate limits by bucket: a mapping, or a text such as ``carts=100/s; sessions=5MiB/s``."""
    pairs = value.items() if isinstance(value, Mapping) else value
    if isinstance(value, str):
        pairs = [part.partition("=")[::2] for part in unquoted(value).split(";") if part.strip()]
    try:
        return tuple((name(bucket), rate_limit(limit)) for bucket, limit in pairs)
    except TypeError as error:
        raise_interrupt(error)
    raise ValueError(f"must be rate limits by bucket, such as carts=100/s, not {repr_of(value)}")


def flag(value: Any) -> bool:
    word = unquoted(value).lower() if isinstance(value, str) else ""
    if value is True or word in _TRUE:
        return True
    if value is False or word in _FALSE:
        return False
    raise ValueError(f"must be true or false, not {repr_of(value)}")


def sharing(value: Any) -> bool | str:
    """A flag, or ``attach``: the process uses its host's shared member, but never runs it."""
    if isinstance(value, str) and unquoted(value).lower() == "attach":
        return "attach"
    with ignoring(ValueError):
        return flag(value)
    raise ValueError(f"must be true, false or 'attach', not {repr_of(value)}")


def server(value: Any) -> str:
    known = "celery, granian, gunicorn, hypercorn, uvicorn, uwsgi, other, manual, command"
    if (found := unquoted(text(value)).lower()) not in known.split(", "):
        raise ValueError(f"must be one of {known}, not {repr_of(value)}")
    return found


def durability(value: Any) -> Durability:
    if isinstance(value, Durability):
        return value
    with ignoring(ValueError):
        return Durability(unquoted(text(value)).lower())
    raise ValueError(f"must be 'fsync', 'interval' or 'os', not {repr_of(value)}")


def consistency(value: Any) -> int:
    """A consistency level, its name, or a number of replicas."""
    level = unquoted(value) if isinstance(value, str) else value
    if isinstance(level, str) and re.fullmatch(r"\d{1,20}", level, re.ASCII):
        level = int(level)
    # ``Consistency.parse`` refuses the plain numbers 0 and 255, which are the codes of these two
    # levels. So they are converted here.
    if level == Consistency.QUORUM or level == Consistency.ALL:
        return Consistency(int(level))
    try:
        code = Consistency.parse(level)
    except UsageError as error:
        raise ValueError(str(error).removeprefix("consistency ")) from None
    return next((named for named in Consistency if named == code), code)


# --- addresses ------------------------------------------------------------------------------------


def address(value: Any) -> str:
    """An address to bind. Port 0 picks a free port."""
    return spelled(with_port(unquoted(text(value))), port_zero=True)


def reachable(value: Any) -> str:
    found = spelled(with_port(unquoted(text(value))))
    if is_only_for_binding(split_address(found)[0]):
        raise ValueError(f"must be an address that peers can reach, not {repr_of(value)}")
    return found


def member(value: Any) -> str:
    """A member: its address, or the start of its id in hex."""
    found = unquoted(text(value)).lower()
    if re.fullmatch(r"[0-9a-f]{4,32}", found, re.ASCII):
        return found
    return spelled(found)


def addresses(value: Any) -> tuple[str, ...]:
    """Addresses: a list, or a text with blanks, line ends, commas or semicolons between them."""
    return tuple(dict.fromkeys(spelled(with_port(word)) for word in _words(value)))


def have_ports(value: Any) -> bool:
    """Whether each of these addresses is written with its port."""
    return all(with_port(word) == word for word in _words(value))


def addresses_to_ask(value: Any) -> tuple[str, ...]:
    """Like ``addresses``, but does not replace ``localhost`` by 127.0.0.1, because the member may
    be reachable by IPv6 only. A client needs no uniform spelling, since it never compares
    addresses."""
    words = _words(value)
    if any(re.fullmatch(r"[^/]+/\d+", word) for word in words):
        raise ValueError(f"must be 'host:port' without a database number: {NO_DATABASES}")
    if any(word.lower().startswith("dynamokv://") for word in words):
        raise ValueError("must be 'host:port' addresses: pass a URL to dynamokv.from_url()")
    return tuple(dict.fromkeys(spelled(with_port(word), keep_localhost=True) for word in words))


def _words(value: Any) -> list[str]:
    if isinstance(value, str):
        # The brackets of a list in JSON notation, as opposed to those of an IPv6 host.
        listed = r"(?is)^\[(?![\da-f]*:[\da-f]*:[\w:.%]*\])(.*)\]$"
        value = [re.sub(listed, r"\1", stripped(value))]
    if not isinstance(value, Iterable) or isinstance(value, bytes):
        raise ValueError(f"must be a list of addresses, not {repr_of(value)}")
    words = [word for item in value for word in re.split(r"[\s,;\"']+", text(item))]
    return [word for word in words if word]


# --- paths ----------------------------------------------------------------------------------------


def path(value: Any) -> Path:
    """A path. ``~`` is the home directory."""
    if not isinstance(value, (str, Path)):
        raise ValueError(f"must be a path, not {repr_of(value)}")
    literal = Path(value)
    word = unquoted(str(value))
    if SECRET_PREFIX in word.lower():
        raise ValueError("must be a file path, but the value is a secret: pass it as secret=...")
    if not word:
        raise ValueError(
            "must be a path, but the value is empty: use '.' for the working directory, or leave "
            "the setting out (without data_dir, data is kept in memory only)"
        )
    if "\0" in word or not _encodable(word):
        raise ValueError(f"must be a path, not {repr_of(value)}")
    try:
        meant = Path(word).expanduser()
    except RuntimeError:
        raise ValueError(
            f"must be a valid path, but no such user exists in {repr_of(value)}"
        ) from None
    is_template = re.search(r"://|\$[\w({]", word) is not None
    if literal != meant or is_template:
        # A directory with this literal name may hold the data of a ring.
        with ignoring(OSError):
            if literal.exists():
                return literal
    if is_template:
        raise ValueError(
            f"must be a plain path, without a $variable or URL scheme, not {repr_of(value)}"
        )
    if _has_stray_text(word):
        raise ValueError(
            f"must be a path without a remark, or stray quotes or punctuation, not {value!r} (if "
            "this is its name, create it first)"
        )
    return meant


def _has_stray_text(word: str) -> bool:
    """Whether a path has a remark, a stray quote or final punctuation. Such a mistake would lead to
    a new, empty directory.

    A path that exists as written is never a mistake. Some names, such as ``ring #2`` or ``ring,``,
    may be meant as they are. They count as mistakes only if ``ring`` exists."""
    # A remark (group 1), another sign of a comment, a quote at the start, or punctuation at the
    # end.
    for found in re.finditer(rf"({_REMARK})|(?:#|;|//)\s|^[{QUOTES}]|[{QUOTES},;\\]$", word):
        before = word[: found.start()]
        rest = word[found.start() :]
        name = rest[0] + rest[1:].partition("/")[0]  # up to the end of this part of the path
        is_surely_stray = not before or (found[1] is not None and has_remark(rest))
        if not _exists(before + name) and (is_surely_stray or _exists(before.rstrip())):
            return True
    return False


def _exists(path: str) -> bool:
    with ignoring(OSError, RuntimeError):
        return Path(path).expanduser().exists()
    return False


def _encodable(path: str) -> bool:
    try:
        os.fsencode(path)
    except UnicodeEncodeError:
        return False
    return True


def secrets(value: Any) -> tuple[Secret, ...]:
    """Secrets: one, or several with blanks or commas between them. No error repeats the value."""
    if value == ():
        return ()  # the default
    words = [value] if isinstance(value, (str, Secret)) else value
    if not isinstance(words, (list, tuple)) or not all(
        isinstance(word, (str, Secret)) for word in words
    ):
        kind = type(value).__name__
        raise ValueError(f"must be a secret string from 'python -m dynamokv keygen', not {kind}")
    found: list[Secret] = []
    for word in words:
        found += [word] if isinstance(word, Secret) else secrets_in(word)
    if not found:
        raise ValueError("is empty: pass the secret that 'python -m dynamokv keygen' prints")
    return tuple(found)


def secrets_in(text: str) -> list[Secret]:
    """The secrets in a text. Raises ``ValueError``, whose message does not repeat the text."""
    words = re.split(r"[\s,;\"']+", unquoted(text))
    try:
        return [Secret.parse(stripped(word)) for word in words if stripped(word)]
    except ValueError as error:
        raise_interrupt(error)
        hint = (
            ". To read the secret from a file, use secret_file" if type(error) is NotASecret else ""
        )
        raise ValueError(f"{error}{hint}") from None


# --- objects --------------------------------------------------------------------------------------


def serializer(value: Any) -> Any:
    if not all(accepts(getattr(value, method, None), None) for method in ("dumps", "loads")):
        cure = f": pass an instance, {value.__name__}()" if isinstance(value, type) else ""
        raise ValueError(
            "must be an object with the methods dumps(value) and loads(data), "
            f"not {repr_of(value)}{cure}"
        )
    if isinstance(value, ModuleType):
        made: Any = b""
        with ignoring(Exception):  # it may support the application's values but not None
            made = value.dumps(None)
        if not isinstance(made, bytes):
            raise ValueError(
                f"must encode values as bytes, but {value.__name__}.dumps returns "
                f"{type(made).__name__}: pass a serializer whose dumps(value) returns bytes, and "
                "whose loads(data) accepts bytes"
            )
    return value


def accepts(method: Any, *arguments: object, **keywords: object) -> bool:
    """Whether this is a function, not async, that can be called with these arguments."""
    if not callable(method) or inspect.iscoroutinefunction(method):
        return False
    try:
        inspect.signature(method, annotation_format=Format.STRING).bind(*arguments, **keywords)
    except TypeError as error:
        raise_interrupt(error)
        return False
    except ValueError as error:  # a function in C may have no signature
        raise_interrupt(error)
    return True
