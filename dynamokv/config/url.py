"""Connection URLs: the settings of a client or a shared member as one text.

Rules:
    - No error repeats the URL, because it may hold a secret.
    - A secret anywhere but in the parameter ``secret`` is refused. After a mistyped separator it
      would become part of another setting, which errors and logs show.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import fields
from typing import Any, Final
from urllib.parse import unquote

from dynamokv.classes import NamedTuple
from dynamokv.config import ClientConfig, NodeConfig, parsing
from dynamokv.config.sources import refuse_unknown
from dynamokv.errors import ConfigError
from dynamokv.interrupts import raise_interrupt
from dynamokv.security.secret import SECRET_PREFIX

FORMS: Final = (
    "write dynamokv://host:port,host:port for a client, or dynamokv:///absolute/data/dir for the "
    "shared member of a directory"
)

BOTH_TIMEOUTS: Final = (
    "timeout is the older name of connect_timeout: give only one of them, and limit calls with "
    "request_timeout"
)

_SECRETS: Final = ("secret", "secret_file")


class Url(NamedTuple):
    """What a URL says: whether it names a member, and its settings as text."""

    is_member: bool
    settings: dict[str, Any]


def load(url: str, settings: Mapping[str, Any]) -> tuple[ClientConfig | NodeConfig, float | None]:
    """The configuration that a URL and further settings give, and the seconds to wait for the ring
    if they say so. Raises ``ConfigError`` if a setting is invalid."""
    is_member, found = parse(url)
    if any(name in settings for name in _SECRETS):
        found = {name: value for name, value in found.items() if name not in _SECRETS}
    found.update(with_one_timeout(settings))
    kind = NodeConfig if is_member else ClientConfig
    known = {"config", "timeout", *(field.name for field in fields(kind))}
    refuse_unknown(found, known, f"option of a {'member' if is_member else 'client'}: ")
    source, timeout = found.pop("config", None), found.pop("timeout", None)
    if not is_member:
        return ClientConfig.load(source, **found), timeout_of(timeout)
    member = NodeConfig.load(source, **found)
    if not member.shared and "shared" not in found:
        # Only now, so that the environment or the file can say "attach".
        member = NodeConfig.load(member, shared=True)
    return member, timeout_of(timeout)


def load_member(address: str | None, settings: Mapping[str, Any]) -> tuple[NodeConfig, Any]:
    """``load`` for the first argument of ``join``: an address, none, or the URL of a member."""
    if not isinstance(address, str) or not address.strip().lower().startswith("dynamokv:"):
        given = {**settings} if address is None else {**settings, "address": address}
        source, timeout = given.pop("config", None), given.pop("timeout", None)
        return NodeConfig.load(source, **given), timeout
    if not parse(address).is_member:
        raise ConfigError(
            "the URL names a client: a member needs dynamokv:///absolute/data/dir?seeds=..."
        )
    config, seconds = load(address, settings)
    assert isinstance(config, NodeConfig)
    return config, seconds


def parse(url: object) -> Url:
    """The parts of a URL. Raises ``ConfigError`` if it has neither of the two forms."""
    if not isinstance(url, str):
        raise ConfigError(f"the URL must be text, not {type(url).__name__}: {FORMS}")
    parts = re.fullmatch(r"(?is)([a-z][a-z0-9+.-]{0,30})://([^/?]*)([^?]*)\??(.*)", url.strip())
    if parts is None:
        raise ConfigError(f"the URL does not begin with dynamokv://: {FORMS}")
    scheme, hosts, path, query = parts.groups()
    if scheme.lower() != "dynamokv":
        raise ConfigError(f"the URL begins with {scheme}://, which is another protocol: {FORMS}")
    if "#" in url:
        raise ConfigError("the dynamokv URL contains '#': write that character as %23")
    if hosts and "@" in hosts + path:
        raise ConfigError("the URL takes no user or password: pass the ring's secret as ?secret=")
    if hosts and path not in ("", "/"):
        raise ConfigError(f"the URL has both a host and a path: {FORMS}")
    if not hosts and not path.strip("/"):
        raise ConfigError(f"the URL has neither a host nor a directory: {FORMS}")
    name, value = ("nodes", hosts) if hosts else ("data_dir", path)
    settings: dict[str, Any] = {name: _without_secret(_decoded(value))}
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


def _parameter(text: str) -> tuple[str, str]:
    name, equals, value = map(_decoded, text.replace("+", " ").partition("="))
    if not name or not equals:
        raise ConfigError("a parameter of the URL is not name=value: write ?cluster=shop&timeout=5")
    return _without_secret(name), value if name == "secret" else _without_secret(value)


def _decoded(text: str) -> str:
    try:
        return unquote(text, errors="strict")
    except UnicodeError:
        raise ConfigError("the URL has %-escapes that are not UTF-8: write '%' as %25") from None


def _without_secret(text: str) -> str:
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
        raise ConfigError(f"timeout must be a positive number of seconds, not {timeout!r}")
    return seconds
