"""Addresses: ``host:port``, in one canonical spelling.

Members compare addresses as text: a member finds its own among the seeds, and the seed that sorts
first founds the ring. So every process needs the same spelling, however people typed it.

Host names are never resolved here. Their IP addresses may differ between machines, and then two
machines could choose different founders.
"""

from __future__ import annotations

import re
import socket
from ipaddress import IPv4Address, ip_address
from typing import Final

PORT_MAX: Final = 65_535
DEFAULT_PORT: Final = 7401
FREE_PORT: Final = "127.0.0.1:0"
"""The address to bind for any free port, at which only this machine reaches a member."""

AUTO: Final = "auto"
"""As the host in a member's ``address`` setting, this tells the member to find out its own address
(``runtime/startup/own_address.py``)."""

EVERYWHERE: Final = frozenset({"0.0.0.0", "::", "*"})
"""Hosts to bind that stand for all addresses of a machine. Peers cannot connect to them."""

LOCALHOST: Final = "localhost"
_LOOPBACK: Final = "127.0.0.1"
_NUMBERS: Final = r"(\d+|0x[0-9a-f]+)(\.(\d+|0x[0-9a-f]+))*"
"""Matches hosts that consist only of numbers. Resolvers read such a host as an IPv4 address: ``0``
and ``0x0`` are 0.0.0.0."""

_NAME: Final = r"\*|[\w-]+(\.[\w-]+)*"


def with_port(text: str) -> str:
    """The text with the default port, if it is a host alone. An IPv6 host needs its brackets. A
    ring's secret that was passed by mistake is not taken for a host, because it would then be
    logged, and sent to a name server."""
    is_host = re.fullmatch(r"(?i)(?!dynamokv-secret-)[\w.-]*[a-z.][\w.-]*|\[.+\]", text)
    return f"{text}:{DEFAULT_PORT}" if is_host else text


def spelled(text: str, *, port_zero: bool = False, keep_localhost: bool = False) -> str:
    """The canonical spelling of an address: lower case, no final dot, IP addresses as in RFC 5952,
    IPv6 hosts in brackets, and 127.0.0.1 for ``localhost`` unless ``keep_localhost``.

    Raises:
        ValueError: the text is not an address; the message begins with "must be".
    """
    if "/" in text:
        address = text.rpartition("://")[2].rpartition("@")[2].partition("/")[0]
        raise ValueError(
            f"must be 'host:port' without a scheme or a path, not {text!r}: write {address}"
        )
    host, _, port = text.rpartition(":")
    if not host or not re.fullmatch(r"\d{1,5}", port, re.ASCII):
        raise ValueError(f"must be 'host:port', not {text!r}")
    if not (0 if port_zero else 1) <= int(port) <= PORT_MAX:
        raise ValueError(f"must be 'host:port' with a port from 1 to {PORT_MAX}, not {text!r}")
    host = _spelled_host(host, text)
    return f"{_LOOPBACK if host == LOCALHOST and not keep_localhost else host}:{int(port)}"


def _spelled_host(host: str, text: str) -> str:
    bracketed = host.startswith("[") and host.endswith("]")
    try:
        number = ip_address(host[1:-1] if bracketed else host)
    except ValueError:
        name = host.removesuffix(".").lower()
        if not re.fullmatch(_NAME, name) or re.fullmatch(_NUMBERS, name):
            raise ValueError(
                f"must be 'host:port', with a name, an IPv4 address, or an IPv6 address in "
                f"brackets, not {text!r}"
            ) from None
        return name
    if isinstance(number, IPv4Address):
        return str(number)
    if number.is_unspecified:
        return "[::]"  # also with a scope, which changes nothing
    mapped = number.ipv4_mapped
    return f"[{number}]" if mapped is None else str(mapped)


def join_address(host: str, port: int) -> str:
    """``host:port``, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_address(address: str) -> tuple[str, int]:
    """Host and port of an address, an IPv6 host without its brackets."""
    host, _, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def is_auto(address: str) -> bool:
    """Whether a member with this ``address`` setting finds its own address."""
    return split_address(address)[0] == AUTO


def is_loopback(host: str) -> bool:
    """Whether the host is reachable from this machine only."""
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == LOCALHOST


def is_only_for_binding(host: str) -> bool:
    """Whether libzmq can bind this host although peers cannot connect to it: a wildcard, or the
    name of a network interface of this machine, such as ``eth0``. If the machine itself has that
    name too, peers can connect to it."""
    if host in EVERYWHERE:
        return True
    try:
        return bool(socket.if_nametoindex(host)) and host != socket.gethostname().lower()
    except OSError:
        return False
