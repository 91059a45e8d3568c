"""Fork safety: a forked child drops its copies of the descriptors of its parent's open handles.

A child inherits a copy of every descriptor. While it holds them, a data directory stays locked and
a port stays bound, even if the parent has closed them or was killed. Peers also do not notice that
the connections of a dead parent are broken.

Rules:
    - Each copy is replaced by ``/dev/null`` right after the fork. If it were closed, its number
      could be reused for a file of the application. An inherited object that still has that number
      would later close the application's file.
    - libzmq does not list its descriptors, and a store may be opening a file at that moment. So all
      descriptors are checked: sockets are recognised by their addresses, files by their paths.
    - Only the copies are dropped. Nothing is unlocked, shut down or removed from an epoll set,
      because the parent shares all of these.
    - The application's descriptors stay as they are, also a socket that has a member's port in
      another protocol or at another IP address.
"""

from __future__ import annotations

import _socket  # gevent replaces what ``socket`` has
import contextlib
import os
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from weakref import WeakSet

from dynamokv.transport.links import local_sockets
from dynamokv.transport.socket_users import SocketAddress, is_tcp, plain_address
from dynamokv.transport.zeromq import ZeroMQTransport, endpoints
from dynamokv.util import forks

if sys.platform == "darwin":
    from fcntl import F_GETPATH, fcntl

DESCRIPTORS = Path("/proc/self/fd" if os.access("/proc/self/fd", os.F_OK) else "/dev/fd")

PATH_BYTES_MAX = 1024
"""Longest path that macOS returns for a descriptor."""

_transports: WeakSet[ZeroMQTransport] = WeakSet()


def watch(transport: ZeroMQTransport) -> None:
    """Children that are forked from now on drop the sockets of this transport."""
    _transports.add(transport)


@forks.in_child
def _drop_copies() -> None:
    listening: set[SocketAddress] = set()
    connected: set[SocketAddress] = set()
    for transport in _transports:
        bound, peers = endpoints(transport)
        listening.update(plain_address(*address) for address in bound)
        connected.update(plain_address(*address) for address in peers)
    stores = _stores()
    locks = _locks()
    if not listening and not connected and not stores and not locks:
        return
    null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    for descriptor in [int(path.name) for path in DESCRIPTORS.iterdir()]:
        # The descriptor of the directory listing is closed by now.
        with contextlib.suppress(OSError):
            if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
                ours = _is_of_a_transport(descriptor, listening, connected)
            else:
                ours = descriptor in locks or _is_of_a_store(_path(descriptor), stores)
            if ours:
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)
    # From now on these sets list only what the child opens itself.
    _transports.clear()
    stores.clear()
    locks.clear()


def _stores() -> set[str]:
    """The data directories of this process's open stores. A client has not loaded the store's
    module, and must not load it here."""
    # Not an import statement: a thread of the parent may have held the import lock at the fork, and
    # nothing would release it in the child.
    files = sys.modules.get("dynamokv.storage.files")
    return getattr(files, "locked_directories", None) or set()


def _locks() -> set[int]:
    """The descriptors of the file locks by which the processes of a host share one member."""
    locks = sys.modules.get("dynamokv.runtime.shared.file_locks")  # as above
    return getattr(locks, "descriptors", None) or set()


def _is_of_a_transport(
    descriptor: int, listening: set[SocketAddress], connected: set[SocketAddress]
) -> bool:
    """Whether a socket listens at one of these addresses, was accepted there, or is connected to a
    peer. A Unix socket counts if either end has one of this process's paths, ``local_sockets``."""
    with _borrowed(descriptor) as socket:
        if socket.family == _socket.AF_UNIX:
            return socket.getsockname() in local_sockets or socket.getpeername() in local_sockets
        if not is_tcp(socket):
            return False
        host, port = plain_address(*socket.getsockname())
        wildcards = ("::",) if ":" in host else ("::", "0.0.0.0")
        if any((bound, port) in listening for bound in (host, *wildcards)):
            return True
        return plain_address(*socket.getpeername()) in connected


@contextlib.contextmanager
def _borrowed(descriptor: int) -> Iterator[_socket.socket]:
    """A socket object that leaves its descriptor open and unchanged. If a default timeout is set,
    Python makes each new socket object non-blocking, which would affect the parent's socket too. So
    the default timeout is switched off while the object is made."""
    timeout = _socket.getdefaulttimeout()
    _socket.setdefaulttimeout(None)
    try:
        socket = _socket.socket(fileno=descriptor)
    finally:
        _socket.setdefaulttimeout(timeout)
    try:
        yield socket
    finally:
        socket.detach()


def _path(descriptor: int) -> Path:
    if sys.platform == "darwin":
        return Path(os.fsdecode(fcntl(descriptor, F_GETPATH, bytes(PATH_BYTES_MAX)).rstrip(b"\0")))
    return Path(str((DESCRIPTORS / str(descriptor)).readlink()).removesuffix(" (deleted)"))


def _is_of_a_store(path: Path, stores: set[str]) -> bool:
    """Whether the file belongs to a store. An application may keep files of its own in the same
    directory."""
    if str(path.parent) not in stores:
        return False
    # Imported only here, because a client, which has no store, must not load these modules.
    from dynamokv.storage.files import LOCK_NAME
    from dynamokv.storage.lsm import file_names

    return path.name in (LOCK_NAME, *file_names.UNNUMBERED) or file_names.is_ours(path.name)
