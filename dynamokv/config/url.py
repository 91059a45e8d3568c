"""Connection URLs: the settings of a client or a shared member as one text.

::

    dynamokv://host1:7401,host2:7401?cluster=shop     a client of these members
    dynamokv:///var/lib/ring?seeds=host1:7401         the shared member of this directory

A *shared member* runs in one process of a host, and serves all processes that name its data
directory. ``parse`` splits a URL into settings as text, and explains the usual typing mistakes.
``load`` turns those settings into a configuration.

Rules:
    - No error repeats the URL, because it may hold a secret.
    - A secret anywhere but in the parameter ``secret`` is refused. After a mistyped separator it
      would become part of another setting, which errors and logs show.
    - A path that begins with ``/~``, ``/./`` or ``/../`` is read as relative to the home or working
      directory. But if the same text, taken as an absolute path, names a directory that holds a
      ring, the URL is refused. Otherwise the member would leave that data behind, and start with an
      empty directory.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import fields
from pathlib import Path
from typing import Any, Final
from urllib.parse import unquote

from dynamokv.config import ClientConfig, NodeConfig, parsing
from dynamokv.config.parsing import NO_DATABASES, QUOTES
from dynamokv.config.sources import holds_ring, refuse_unknown
from dynamokv.errors import ConfigError, repr_of
from dynamokv.security.secret import SECRET_PREFIX
from dynamokv.util.classes import NamedTuple
from dynamokv.util.interrupts import raise_interrupt

FORMS: Final = (
    "write dynamokv://host:port,host:port for a client, or dynamokv:///absolute/data/dir for the "
    "shared member of a directory"
)

BOTH_TIMEOUTS: Final = (
    "timeout is the older name of connect_timeout: give only one of them, and limit calls with "
    "request_timeout"
)

_SECRETS: Final = ("secret", "secret_file")
_SEPARATORS: Final = "write '?' before the first parameter, and '&' between parameters"

_PLACEHOLDER: Final = r"\{\{? ?[A-Za-z_][\w.]* ?\}|%\(\w+\)s"
_UNFILLED: Final = "the URL has a placeholder, as in an f-string without its f: write its value"

_MISTAKES: Final = {
    rf"[{QUOTES}]$": "the directory in the URL ends with a quotation mark: remove the quotes",
    r"[,;\\]$": "the directory in the URL ends with a comma, semicolon or backslash: remove it",
    rf"(?<![${{])(?:{_PLACEHOLDER})": _UNFILLED,
    r"^/(localhost|\d+(\.\d+){3}|[^/]+:\d+)(,[^/]*)?(/\d*)?$": (
        f"the URL has a host in place of its directory (three slashes, not two): {FORMS}"
    ),
}
"""Patterns of paths that are valid, but probably mistakes, each with its error message. A user who
really means such a path can write it with %-escapes."""


class Url(NamedTuple):
    """What a URL says: whether it names a member, and its settings as text."""

    is_member: bool
    settings: dict[str, Any]


def load(url: str, settings: Mapping[str, Any]) -> tuple[ClientConfig | NodeConfig, float | None]:
    """The configuration that a URL and further settings give, and the seconds to wait for the ring
    (None if neither sets a timeout). Raises ``ConfigError`` if a setting is invalid."""
    is_member, chosen = parse(url)
    if any(name in settings for name in _SECRETS):
        chosen = {name: value for name, value in chosen.items() if name not in _SECRETS}
    chosen.update(with_one_timeout(settings))
    kind = NodeConfig if is_member else ClientConfig
    known = {"config", "timeout", *(field.name for field in fields(kind))}
    role = "member" if is_member else "client"
    of_members = [field.name for field in fields(NodeConfig)]
    refuse_unknown(chosen, known, f"option of a {role}: ", of_members=of_members)
    source = chosen.pop("config", None)
    timeout = chosen.pop("timeout", None)
    if not is_member:
        return ClientConfig.load(source, **chosen), timeout_of(timeout)
    member = NodeConfig.load(source, **chosen)
    if not member.shared and "shared" not in chosen:
        # A member from a URL is shared by default. The default is applied after loading, so that it
        # does not override ``shared=attach`` in the environment or the file.
        member = NodeConfig.load(member, shared=True)
    return member, timeout_of(timeout)


def load_member(address: str | None, settings: Mapping[str, Any]) -> tuple[NodeConfig, Any]:
    """Like ``load``, for the first argument of ``join``, which may be an address, None, or the URL
    of a member."""
    if address is None or not is_url(address):
        given = {**settings} if address is None else {**settings, "address": address}
        source = given.pop("config", None)
        timeout = given.pop("timeout", None)
        return NodeConfig.load(source, **given), timeout
    if not parse(address).is_member:
        raise ConfigError(
            "the URL names a client: a member needs dynamokv:///absolute/data/dir?seeds=..."
        )
    config, seconds = load(address, settings)
    assert isinstance(config, NodeConfig)
    return config, seconds


def is_url(text: object) -> bool:
    """Whether this is meant as a URL. ``dynamokv:7401`` is an address."""
    start = rf"(?i)[\s{QUOTES}]*dynamokv:(?!\d)"
    return isinstance(text, str) and re.match(start, parsing.stripped(text)) is not None


def parse(url: object) -> Url:
    """The parts of a URL. Raises ``ConfigError`` unless it is a client's or a member's URL."""
    if not isinstance(url, str):
        raise ConfigError(f"the URL must be text, not {type(url).__name__}: {FORMS}")
    url = parsing.unquoted(url)
    if url.startswith(tuple(QUOTES)):
        raise ConfigError("the URL begins with a quotation mark: remove the quotes")
    if re.match(rf"(?i)(export )?\w+ ?= ?[{QUOTES}]?dynamokv:", url):
        raise ConfigError("the URL begins with the name of a variable: keep only what follows '='")
    parts = re.fullmatch(r"(?is)([a-z][a-z0-9+.-]{0,30})://([^/?]*)([^?]*)\??(.*)", url)
    if parts is None:
        raise ConfigError(f"the URL does not begin with dynamokv://: {FORMS}")
    scheme, hosts, path, query = parts.groups()
    if scheme.lower() != "dynamokv":
        raise ConfigError(f"the URL begins with {scheme}://, which is another protocol: {FORMS}")
    if "#" in url:
        raise ConfigError("the dynamokv URL contains '#': remove a comment, or write '#' as %23")
    if hosts.startswith("$"):
        raise ConfigError("the URL has a $variable that no shell has expanded: write its value")
    if re.search(_PLACEHOLDER, hosts):
        raise ConfigError(_UNFILLED)
    if hosts in (".", "..") or re.fullmatch(r"~[\w.-]*", hosts):
        hosts, path = "", hosts + path
    if hosts and "@" in hosts + path:
        raise ConfigError("the URL takes no user or password: pass the ring's secret as ?secret=")
    if _has_parameter(_refuse_secret(hosts)):
        raise ConfigError(f"the URL has a parameter among its hosts: {_SEPARATORS}")
    if hosts and re.fullmatch(r"/\d+/?", path):
        raise ConfigError(
            f"the URL has both a host and a path: remove the database number; {NO_DATABASES}"
        )
    if hosts and path not in ("", "/"):
        raise ConfigError(f"the URL has both a host and a path (two slashes, not three): {FORMS}")
    if not hosts and not path.strip("/"):
        raise ConfigError(f"the URL has neither a host nor a directory: {FORMS}")
    settings = (
        {"nodes": _refuse_secret(_decoded(hosts))} if hosts else {"data_dir": _directory(path)}
    )
    for parameter in filter(None, query.split("&")):
        name, value = _parameter(parameter)
        if name in settings:
            raise ConfigError(
                f"the URL gives {name} twice: give it once, as a comma-separated list"
            )
        settings[name] = value
    return Url(not hosts, with_one_timeout(settings))


def with_one_timeout(settings: Mapping[str, Any]) -> dict[str, Any]:
    """The settings, with ``connect_timeout`` under its older name ``timeout``."""
    found = dict(settings)
    if (seconds := found.pop("connect_timeout", None)) is not None:
        if found.get("timeout") is not None:
            raise ConfigError(BOTH_TIMEOUTS)
        found["timeout"] = seconds
    return found


def _directory(path: str) -> str:
    """The data directory that the path of a URL means."""
    literal = _refuse_secret(_decoded(path))
    if _has_parameter(path) or re.search(r"/(seeds|secret_file|data_bytes_max)=", path):
        mistake = f"the URL has a parameter in its directory: {_SEPARATORS}"
    elif mistakes := [text for pattern, text in _MISTAKES.items() if re.search(pattern, path)]:
        mistake = mistakes[0]
    elif re.match(r"/?(~|\.\.?(/|$))", path):
        mistake = ""  # a path from the home or working directory
    else:
        return literal
    if path.startswith("/") and holds_ring(Path(literal)):
        cause = mistake or f"the URL means {literal[1:]}"
        raise ConfigError(
            f"{cause}. But {Path(literal)} holds a ring: write its plain path into the URL, with "
            "%-escapes, or move the directory while the application is stopped"
        )
    if mistake:
        raise ConfigError(mistake)
    try:
        return str(Path(literal.removeprefix("/")).expanduser().absolute())
    except (OSError, RuntimeError, ValueError) as error:
        raise_interrupt(error)  # Raises the error again if it came from a signal handler.
        raise ConfigError(
            f"the home or working directory of {literal!r} is unknown: write an absolute path"
        ) from None


def _has_parameter(text: str) -> bool:
    """Whether a part of a URL has swallowed a parameter, after a wrong separator."""
    known = {"connect_timeout", "timeout", *(field.name for field in fields(NodeConfig))}
    found = re.findall(r"([&?;,\s])(\w+)=", text)
    return any(separator in "&?" or name in known for separator, name in found)


def _parameter(text: str) -> tuple[str, str]:
    name, equals, value = map(_decoded, text.replace("+", " ").partition("="))
    if not name or not equals:
        raise ConfigError("a parameter of the URL is not name=value: write ?cluster=shop&timeout=5")
    _refuse_secret(name)
    if name != "secret":
        _refuse_secret(value)
    # The value of ``bucket_rate_limits`` contains ``=`` itself: ``carts=100/s; sessions=5MiB/s``.
    if name != "bucket_rate_limits" and _has_parameter(text.partition("=")[2]):
        raise ConfigError(
            f"the URL has another parameter in the value of {name}: {_SEPARATORS}. If it is part "
            "of the value, write its '=' as %3D"
        )
    return name, value


def _decoded(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeError:
        raise ConfigError("the URL has %-escapes that are not UTF-8: write '%' as %25") from None


def _refuse_secret(text: str) -> str:
    """The text, unchanged. Raises ``ConfigError`` if it contains a secret."""
    if SECRET_PREFIX in text.lower() or "secret=" in text.lower():
        raise ConfigError(
            "the URL has a secret outside of the parameter 'secret': check that '?' precedes the "
            "first parameter, and that '&' separates the parameters"
        )
    return text


def timeout_of(timeout: object) -> float | None:
    """The setting ``timeout`` in seconds. Raises ``ConfigError`` if it is invalid."""
    if timeout is None:
        return None
    try:
        seconds = parsing.seconds(timeout)
    except ValueError as error:
        raise_interrupt(error)
        raise ConfigError(f"timeout {error}") from None
    if math.isnan(seconds) or seconds <= 0:
        raise ConfigError(f"timeout must be a positive number of seconds, not {repr_of(timeout)}")
    return seconds
