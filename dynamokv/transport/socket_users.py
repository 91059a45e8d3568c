"""Peer credentials for TCP: finds out which user of this machine owns a socket on loopback.

Linux answers by ``sock_diag(7)``. Sandboxes that forbid netlink still have the tables in ``/proc``,
which take longer to read. If a process has closed its socket, both sources name root as the owner,
and report no inode. So this module takes a socket without an inode to have no owner.
"""

from __future__ import annotations

import socket
import sys
from _socket import socket as plain_socket  # gevent replaces the one of ``socket``
from contextlib import closing
from ipaddress import ip_address
from pathlib import Path
from struct import pack, unpack, unpack_from
from typing import Final

from dynamokv.util.resources import NO_DESCRIPTOR

type SocketAddress = tuple[str, int]

LISTENING: Final = ("0.0.0.0", 0)
"""The remote address of a socket that listens."""

_AF_NETLINK = 16
_NETLINK_SOCK_DIAG = 4
_SOCK_DIAG_BY_FAMILY = 20
_NLM_F_REQUEST = 1
_ANY: Final = 0xFFFFFFFF
"""The wildcard of a netlink request: it matches any TCP state, and any socket cookie."""

_PORTS: Final = slice(20, 24)
_USER_AND_INODE_AT: Final = 80
"""Byte offsets in the kernel's answer, which consists of a ``nlmsghdr`` and an
``inet_diag_msg``."""


def is_tcp(candidate: plain_socket) -> bool:
    """Whether the kernel takes this for a TCP socket, whatever type its object was given."""
    is_stream = candidate.getsockopt(socket.SOL_SOCKET, socket.SO_TYPE) == socket.SOCK_STREAM
    return is_stream and candidate.family in (socket.AF_INET, socket.AF_INET6)


def plain_address(host: str, port: int, *_: int) -> SocketAddress:
    """An IP socket's address without IPv6's scope, and without its prefix for IPv4."""
    return host.removeprefix("::ffff:").partition("%")[0], port


def user_of(local: SocketAddress, remote: SocketAddress) -> int | None:
    """The user of the open socket with these addresses; None if there is none, or if the system
    does not tell. Raises ``OSError`` if no descriptor is free."""
    if sys.platform == "linux":
        for ask in (_from_netlink, _from_tables):
            try:
                if found := ask(local, remote):
                    user, inode = found
                    return user if inode else None
            except OSError as error:
                if error.errno in NO_DESCRIPTOR:
                    raise
    return None


def are_users_known() -> bool:
    """Whether this system tells the users of sockets. Raises ``OSError`` if no descriptor is free,
    because returning False would wrongly say that the system cannot tell."""
    with closing(plain_socket()) as probe:
        try:
            probe.bind(("127.0.0.1", 0))
        except OSError:
            return True  # no loopback: the member's own bind will say so
        probe.listen()
        return user_of(probe.getsockname(), LISTENING) is not None


def _from_netlink(local: SocketAddress, remote: SocketAddress) -> tuple[int, ...] | None:
    """The user and the inode of a socket, by asking the kernel."""
    ports = pack("!HH", local[1], remote[1])
    hosts = _packed(local), _packed(remote)
    family = socket.AF_INET if len(hosts[0]) == 4 else socket.AF_INET6
    # An ``inet_diag_req_v2``: family, protocol and states; then ports, hosts, interface and cookie.
    request = pack("=BBxxI", family, socket.IPPROTO_TCP, _ANY)
    request += pack("=4s16s16sIII", ports, *hosts, 0, _ANY, _ANY)
    # An ``nlmsghdr`` of 16 bytes: length, type and flags.
    head = pack("=IHH8x", 16 + len(request), _SOCK_DIAG_BY_FAMILY, _NLM_F_REQUEST)
    with closing(plain_socket(_AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)) as kernel:
        kernel.setblocking(False)  # the kernel answers within the call that asks
        kernel.send(head + request)
        answer = kernel.recv(4096)
    # In place of a connection that is gone, the kernel may describe a listener at its port.
    (answer_type,) = unpack_from("=H", answer, 4)
    if answer_type != _SOCK_DIAG_BY_FAMILY or answer[_PORTS] != ports:
        return None
    return unpack_from("=II", answer, _USER_AND_INODE_AT)


def _from_tables(local: SocketAddress, remote: SocketAddress) -> tuple[int, ...] | None:
    """The user and the inode of a socket, from the tables in ``/proc/net``. An IPv4 address is
    sought in the IPv6 table too, where it has the prefix ``::ffff:``."""
    ipv4_tables = ("tcp", b""), ("tcp6", bytes(10) + b"\xff\xff")
    for name, prefix in ipv4_tables if len(_packed(local)) == 4 else [("tcp6", b"")]:
        size = len(prefix + _packed(local))
        wanted = b" %s %s " % (_in_table(local, prefix, size), _in_table(remote, prefix, size))
        with Path("/proc/net", name).open("rb") as table:
            for line in table:
                if wanted in line:
                    columns = line.split()
                    user, inode = columns[7], columns[9]
                    return int(user), int(inode)
    return None


def _in_table(address: SocketAddress, prefix: bytes, size: int) -> bytes:
    """An address as ``/proc/net/tcp`` writes it: 127.0.0.1:7401 is ``0100007F:1CE9`` on x86."""
    host = bytes(size) if address == LISTENING else prefix + _packed(address)
    words = unpack(f"={len(host) // 4}I", host)
    return b"%08X" * len(words) % words + b":%04X" % address[1]


def _packed(address: SocketAddress) -> bytes:
    return ip_address(address[0]).packed
