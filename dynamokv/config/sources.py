"""Read settings from a TOML file and from environment variables, without interpreting them.

- Each value carries its source, so that an error can name the file and line, or the variable.
- An unknown name is refused, and the error suggests the nearest known name. If a misspelt option
  were ignored, the mistake would show only in production.
- An empty variable counts as unset, because deployments often leave unused variables empty. An
  empty ``data_dir`` is an error instead, because a member without a directory loses its data.
- A *remark*, a ``# comment`` that an env file has left in a variable, is refused. Otherwise it
  could become part of the name of a ring, zone or region, and so put the process into the wrong
  one. Within quotes, a ``#`` is part of the name.
"""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Collection, Iterable, Mapping
from pathlib import Path
from typing import Any, Final

from dynamokv.config.parsing import (
    NO_DATABASES,
    REMARK_ADVICE,
    has_remark,
    path,
    stripped,
    unquoted,
)
from dynamokv.errors import ConfigError
from dynamokv.security.secret import masked
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import raise_interrupt

ENV_PREFIX: Final = "DYNAMOKV_"
ENV_CONFIG_FILE: Final = "DYNAMOKV_CONFIG"
ENV_OF_TOOLS: Final = frozenset({ENV_CONFIG_FILE, "DYNAMOKV_LOG_LEVEL"})
"""Variables with the prefix that are not settings, and must not be refused as misspelt."""

TOO_DEEP: Final = "is nested too deeply: a setting is a single value, or a flat list"

_SERVICE: Final = r"(\w+_)?(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT_\d+_(TCP|UDP|SCTP)(_\w+)?)"
"""Matches the variables that Kubernetes sets in each pod for a Service called "dynamokv" or
"dynamokv-...", and that Docker sets for a link of that name. They begin with ``DYNAMOKV_``, but are
not settings, and no misspelt setting looks like them. Few processes have such variables, so the
pattern is not compiled at import."""

_SERVICE_URL: Final = ("tcp://", "udp://", "sctp://")

_FILES_OF_A_RING: Final = ("CURRENT", "ENGINE", "LOCK")
"""A data directory that was ever opened has one of these."""


class Given(NamedTuple):
    """A setting's unparsed value, and its source for error messages."""

    value: Any
    source: str


def config_file(source: str | Path | None) -> Path | None:
    """The path that was passed, or else the path in ``DYNAMOKV_CONFIG``."""
    name = "config"
    if source is None:
        name = ENV_CONFIG_FILE
        source = stripped(os.environ.get(ENV_CONFIG_FILE, ""))
        if not unquoted(source):
            return None
    try:
        return path(source)
    except ValueError as error:
        raise ConfigError(f"{name} {error}{advice_for(source)}") from None


def advice_for(value: object) -> str:
    """Advice to append to an error message if the value has a remark, and otherwise empty."""
    return f": {REMARK_ADVICE}" if has_remark(value) else ""


def from_file(file: Path, known: Collection[str]) -> dict[str, Given]:
    try:
        data = file.read_bytes()
    except OSError as error:
        raise ConfigError(f"cannot read the configuration file {file}: {error.strerror}") from error
    import tomllib  # here, as most processes have no such file

    try:
        document = decoded(data)
        table = tomllib.loads(document)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise ConfigError(
            f"{file} is not TOML: line {line} is not UTF-8; save the file as UTF-8"
        ) from error
    except tomllib.TOMLDecodeError as error:
        raise ConfigError(
            f"{file} is not TOML: {error}; put strings in quotes, and use only ASCII spaces"
        ) from error
    except ValueError as error:  # Python converts only so many digits
        raise_interrupt(error)  # raises it again if it came from a signal handler
        raise ConfigError(f"a number in {file} has too many digits: correct it") from None
    except RecursionError:
        raise ConfigError(f"a value in {file} {TOO_DEEP}") from None
    lines = document.split("\n")
    found: dict[str, Given] = {}
    for name, value in table.items():
        line = _line_of(name, lines)
        tail = f" (line {line})"
        if isinstance(value, dict):
            tail += ". Settings belong at the top of the file, outside of any [table]"
        refuse_unknown([name], known, f"option in {file}: ", tail=tail)
        found[name] = Given(value, f"{file}, line {line}")
    return found


def from_environment(known: Collection[str]) -> dict[str, Given]:
    found: dict[str, Given] = {}
    # The first name of an env file may have kept the file's byte order mark.
    environment = {stripped(variable): value for variable, value in os.environ.items()}
    for variable, value in sorted(environment.items()):
        if (
            not variable.startswith(ENV_PREFIX)
            or variable in ENV_OF_TOOLS
            or _is_of_platform(variable, environment)
        ):
            continue
        name = variable.removeprefix(ENV_PREFIX).lower()
        refuse_unknown([name], known, "environment variable ", as_variables=True)
        if unquoted(value) or name == "data_dir":
            found[name] = Given(value, variable)
    return found


def refuse_remarks_in_names(values: Mapping[str, Any]) -> None:
    """Raise ``ConfigError`` if an environment variable gives ``cluster``, ``zone`` or ``region`` a
    value that includes a remark."""
    for name in ("cluster", "zone", "region"):
        given = values.get(name)
        variable = f"{ENV_PREFIX}{name.upper()}"
        if type(given) is Given and given.source == variable and has_remark(given.value):
            text = masked(f"{variable}: {name} is {given.value!r}, including its remark")
            raise ConfigError(f"{text}: {REMARK_ADVICE}, or put the whole name in quotes")


def holds_ring(directory: Path | None) -> bool:
    """Whether a member has ever used this data directory."""
    try:
        files = directory.iterdir() if directory is not None else ()
        return any(file.name in _FILES_OF_A_RING for file in files)
    except (OSError, ValueError) as error:
        raise_interrupt(error)
        return isinstance(error, PermissionError)  # it may hold another user's ring


def refuse_unknown(
    names: Iterable[str],
    known: Collection[str],
    kind: str,
    *,
    as_variables: bool = False,
    tail: str = "",
    of_members: Collection[str] = (),
) -> None:
    """Raise ``ConfigError`` for the first unknown name, with advice or the nearest known name.

    Args:
        kind, tail: text for the message: "unknown {kind}{name}...{tail}".
        as_variables: show names as environment variables.
        of_members: the settings of a member, so that the error can explain why a client lacks one
            of them.
    """

    def shown(name: str) -> str:
        return f"{ENV_PREFIX}{name.upper()}" if as_variables else name

    for name in names:
        if name not in known:
            if name.lower() in ("db", "database"):
                raise ConfigError(f"unknown {kind}{shown(name)}{tail}: {NO_DATABASES}")
            import difflib  # for the error only

            from dynamokv.config.guesses import advice_for_guess

            if name.lower() not in known and (advice := advice_for_guess(name, shown, of_members)):
                raise ConfigError(f"unknown {kind}{shown(name)}; {advice}{tail}")
            near = difflib.get_close_matches(name.lower().replace("-", "_"), sorted(known), n=1)
            if not near and re.search("host|port|bind|listen", name):
                near = ["address" if "address" in known else "nodes"]
            others = f"; known are {', '.join(map(shown, sorted(known)))}"
            hint = f"; did you mean {shown(near[0])}?" if near else others
            raise ConfigError(f"unknown {kind}{shown(name)}{hint}{tail}")


def decoded(data: bytes) -> str:
    """The text of a file in UTF-8, UTF-16 or UTF-32, with any line ends."""
    return io.TextIOWrapper(io.BytesIO(data), json.detect_encoding(data)).read()


def _line_of(name: str, lines: list[str]) -> int:
    """The line on which an option begins."""
    import tomllib

    begins = re.compile(rf"\s*\[*\s*[\"']?{re.escape(name)}[\"']?\s*[=.\]]")
    for number, line in enumerate(lines):
        if begins.match(line):
            try:
                tomllib.loads("\n".join(lines[:number]))
            except tomllib.TOMLDecodeError:  # the match is inside a multi-line string
                continue
            except RecursionError:  # the whole file was just within the limit
                pass
            return number + 1
    return 1


def _is_of_platform(variable: str, environment: Mapping[str, str]) -> bool:
    """Whether Kubernetes or Docker has set the variable for a service with the name of this
    library."""
    name = variable.removeprefix(ENV_PREFIX)
    value = environment[variable]
    if re.fullmatch(_SERVICE, name):
        return True
    if re.fullmatch(r"(\w+_)?PORT", name):
        return value.startswith(_SERVICE_URL)
    if re.fullmatch(r"(\w+_)?NAME", name):
        return value.startswith("/")
    # Docker copies the variables of a linked container as ``<link>_ENV_<name>``.
    link, copied, _ = variable.partition("ENV_")
    return bool(copied) and environment.get(f"{link}NAME", "").startswith("/")
