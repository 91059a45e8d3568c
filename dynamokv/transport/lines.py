"""A client's connection pool, so that a blocking call need not pass through the event loop.

The event loop keeps one connection to each member, the *link*. A *line* is a further DEALER socket
with the same address, keys and heartbeats. The event loop opens and closes lines. A calling thread
borrows one, sends its request on it, and waits there for the answer. A *frame* is the bytes of one
or more encoded messages. A line's *monitor* is the socket on which libzmq reports that the
connection has broken.

Rules:
    - A line is used by one thread at a time, which borrows it. Taking and returning are single
      operations of a ``deque``, and need no lock, so a signal handler may interrupt them.
    - A line closes when its last reference is dropped. An interrupt at any moment leaks nothing.
    - A line never reconnects. If it did, the borrowing thread would not notice the break, and would
      wait for an answer that is lost.
    - When a link breaks, or changes its address or keys, the lines beside it are not lent again.
    - Lines are opened by a timer, and only after a thread has found no idle line. So an asyncio
      client and a short script open no lines, and a member that refuses new connections is not
      asked again at each call.
"""

from __future__ import annotations

import asyncio
import weakref
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from itertools import count
from math import ceil
from typing import TYPE_CHECKING, Final

import zmq

from dynamokv.transport import nonblocking, parts
from dynamokv.transport.links import DESCRIPTORS, close_monitored, endpoint
from dynamokv.transport.monitor import LINK_EVENTS
from dynamokv.transport.sockets import encrypt
from dynamokv.transport.zeromq import ZeroMQTransport
from dynamokv.util import forks
from dynamokv.util.resources import NO_DESCRIPTOR
from dynamokv.util.system import resource
from dynamokv.util.threads import OwnThread
from dynamokv.wire.frame import FrameReader

if TYPE_CHECKING:
    from dynamokv.security.keyring import Keyring

LINES_PER_MEMBER: Final = 4
"""The most lines to one member. Each line costs that member a file descriptor. If more calls than
this run at once, they are faster through the event loop, where they share frames."""

LINES_MAX: Final = 32
DESCRIPTOR_SHARE: Final = 1 / 8
"""A client opens at most ``LINES_MAX`` lines, which may take at most this share of the process's
limit of file descriptors."""

IDLE_SECONDS = 60.0
"""A line that nobody has used for this long is closed, because its heartbeats cost both sides."""

RETURN_SECONDS: Final = 0.25
"""How long ``close`` waits for borrowed lines. The wait needs a limit: if a signal handler closes
the client, it may have interrupted the very thread that has to return a line."""

_BREAKS: Final = LINK_EVENTS & ~zmq.EVENT_HANDSHAKE_SUCCEEDED
_POLLIN: Final = int(zmq.POLLIN)

_numbers: Final = count()


class Broken(Exception):
    """The connection of a line has ended, or its client is closing."""


class Line:
    """One connection to a member. Its ``greeting``, if it has one, is sent before its first frame.

    Attributes:
        messages: decodes a frame, on the thread of the line's user.
        used: when it was last returned with an answer, in monotonic seconds.
    """

    def __init__(
        self, pool: LinePool, socket: zmq.Socket[bytes], now: float, greeting: bytes
    ) -> None:
        self.pool = pool
        self._greeting = greeting
        self.used = now
        self.is_open = True
        self.messages = FrameReader().messages
        self._socket = socket
        self._monitor = socket.get_monitor_socket(_BREAKS, f"inproc://line-{next(_numbers)}")
        self._both = [(socket, _POLLIN), (self._monitor, _POLLIN)]
        self._origin = forks.origin()  # its ``is_inherited`` is true in a forked child
        self._finalizer = weakref.finalize(self, _close, socket, self._monitor, self._origin)
        self._finalizer.atexit = False

    @property
    def descriptors(self) -> list[int]:
        """The file descriptors that become readable when ``receive`` may have a frame, or a broken
        connection, to report."""
        return [int(socket.getsockopt(zmq.FD)) for socket, _ in self._both]

    @property
    def is_broken(self) -> bool:
        """Whether its connection has ended, or could not be made."""
        return nonblocking.readable(self._monitor)

    def send(self, frame: bytes) -> bool:
        """Queue a frame of one part. False if the line is not connected: nothing was sent."""
        try:
            if self._greeting:
                nonblocking.send(self._socket, self._greeting)
                self._greeting = b""
            nonblocking.send(self._socket, frame)
        except zmq.ZMQError:
            return False
        return True

    def receive(self, seconds: float) -> bytes | None:
        """The next frame; None if none arrives in time. Raises ``Broken``."""
        socket = self._socket
        try:
            try:
                ready = zmq.zmq_poll(self._both, ceil(seconds * 1000))
            except OverflowError:
                # pyzmq keeps the monotonic time in 32 bits, which overflow when freezegun sets that
                # clock to a calendar date. So check the sockets without waiting. If the answer has
                # not come yet, the event loop will receive it.
                ready = [(one, flag) for one, flag in self._both if nonblocking.readable(one)]
            if not ready:
                return None
            first_ready, _ = ready[0]
            if first_ready is not socket:  # only the monitor has news
                raise Broken
            # A large frame arrives in parts. If the parts are malformed, return an empty frame.
            return parts.join(nonblocking.receive(socket)) or b""
        except zmq.ZMQError as error:
            raise Broken from error

    def close(self) -> None:
        """Close the line. Only the thread that holds it may do so, and may do it repeatedly."""
        # Not by calling the finalizer, which does nothing once the interpreter is ending.
        _close(self._socket, self._monitor, self._origin)
        self._finalizer.detach()
        self.is_open = False


def _close(
    socket: zmq.Socket[bytes], monitor: zmq.Socket[bytes], origin: forks.HomeProcess
) -> None:
    if not origin.is_inherited:
        # The monitor first, because libzmq may be about to report to it.
        with suppress(zmq.ZMQError):  # it is closed, or the end of the context has stopped it
            socket.disable_monitor()
    monitor.close(linger=0)
    socket.close(linger=0)


class LinePool:
    """The lines to one member. Any thread may borrow and return them.

    Attributes:
        idle: the lines that nobody uses, the last used one at the right.
        is_short: a thread has found no idle line.
    """

    def __init__(self) -> None:
        self.idle: deque[Line] = deque()
        self.is_short = self.is_closed = False

    def send(self, frame: bytes) -> Line | None:
        """Borrow a line and send a frame on it. None if nothing was sent."""
        line = self._take(self.idle.pop)
        if line is None:
            self.is_short = True
        elif line.send(frame):
            return line
        else:
            self.add_last(line)
        return None

    def give_back(self, line: Line, now: float) -> None:
        """Return a line on which no answer is outstanding."""
        line.used = now
        self.idle.append(line)
        if self.is_closed:
            self.close()

    def add_last(self, line: Line) -> None:
        """Add a line that may not be connected. It is lent only when all others are in use."""
        self.idle.appendleft(line)
        if self.is_closed:
            self.close()

    def sweep(self, now: float) -> None:
        """Close the idle lines that are broken, or were not used for long."""
        kept = []
        while (line := self._take(self.idle.popleft)) is not None:
            kept.append(line)
        for line in reversed(kept):
            if line.is_broken or now - line.used > IDLE_SECONDS:
                line.close()
            else:
                self.add_last(line)

    def close(self) -> None:
        """Close the idle lines now, and the others when they are returned."""
        self.is_closed = True
        while (line := self._take(self.idle.pop)) is not None:
            line.close()

    @staticmethod
    def _take(pop: Callable[[], Line]) -> Line | None:
        try:
            return pop()
        except IndexError:
            return None


class LineReader:
    """Awaits an answer on a line in the event loop, after the calling thread has handed it over.

    Args:
        on_frame: gets each frame, and returns whether the answer was in it.
        on_lost: called if the answer will not come: the line broke, or ``seconds`` have passed.
    """

    def __init__(
        self,
        transport: ClientTransport,
        line: Line,
        seconds: float,
        on_frame: Callable[[bytes], bool],
        on_lost: Callable[[], None],
    ) -> None:
        self._loop = transport.loop
        self._watches = transport.watches
        self._line = line
        self._on_frame = on_frame
        self._on_lost = on_lost
        self._descriptors = line.descriptors
        self._timer = self._loop.call_later(seconds, self._give_up)
        self._watches.add(self)
        for descriptor in self._descriptors:
            self._loop.add_reader(descriptor, self.read)

    def read(self, frame: bytes | None = None) -> None:
        """Handle this frame, and all that have arrived."""
        line = self._line
        try:
            while frame is not None or (frame := line.receive(0)) is not None:
                if self._on_frame(frame):
                    self._stop()
                    line.pool.give_back(line, self._loop.time())
                    return
                frame = None
        except Broken:
            self._give_up()

    def close(self) -> None:
        """Stop watching, and close the line."""
        self._stop()
        self._line.close()

    def _give_up(self) -> None:
        self.close()
        self._on_lost()

    def _stop(self) -> None:
        self._watches.discard(self)
        self._timer.cancel()
        while self._descriptors and not self._loop.is_closed():
            self._loop.remove_reader(self._descriptors.pop())


class ClientTransport(ZeroMQTransport):
    """The sockets of a client: its links, and the lines beside them.

    Attributes:
        pools: the pool of lines beside each working link, by the name of the link's peer. Any
            thread may look a pool up.
        watches: a reader for each line on which the event loop awaits an answer.
        greeting_for: returns the frame with which a line to this member begins; empty for none.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, keyring: Keyring | None = None) -> None:
        super().__init__(loop, keyring=keyring)
        self.pools: dict[bytes, LinePool] = {}
        self.watches: set[LineReader] = set()
        self.greeting_for: Callable[[bytes], bytes] = lambda member: b""
        self._lines: list[weakref.ref[Line]] = []

    def lines(self) -> list[Line]:
        """All open lines, both idle and borrowed."""
        return [line for ref in self._lines if (line := ref()) is not None and line.is_open]

    def report_link(self, peer: bytes, up: bool) -> None:
        """Called by a link when it comes up or breaks. Its pool of lines exists only while it is
        up."""
        if up:
            self.pools.setdefault(peer, LinePool())
        elif peer in self.pools:
            self.pools.pop(peer).close()
        super().report_link(peer, up)

    def close_sockets(self) -> None:
        """Close the lines too. This is the first half of a close, and ``end`` is the second."""
        while self.pools:
            self.pools.popitem()[1].close()
        for watch in [*self.watches]:
            watch.close()
        super().close_sockets()

    def end(self) -> None:
        """End the ZeroMQ context. That wakes the threads that wait on lines. Wait until they have
        closed their lines, but for ``RETURN_SECONDS`` at most."""
        if not self.lines():
            super().end()
            return
        ending = OwnThread("dynamokv-close", super().end)
        with suppress(RuntimeError):  # the interpreter is ending, and starts no threads
            ending.start()
            ending.join(RETURN_SECONDS)

    def _check_all(self) -> None:
        """The transport's periodic check. It also closes old lines, and opens missing ones."""
        super()._check_all()
        now = self.loop.time()
        for peer, pool in self.pools.items():
            is_short = pool.is_short
            pool.sweep(now)
            pool.is_short = False
            if is_short and self._has_room(pool):
                self._open_line(peer, pool, now)

    def _has_room(self, pool: LinePool) -> bool:
        lines = self.lines()
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)  # negative if unlimited
        needed = (len(lines) + 1) * DESCRIPTORS
        if 0 < descriptors * DESCRIPTOR_SHARE < needed:
            return False
        of_member = [line for line in lines if line.pool is pool]
        return len(lines) < LINES_MAX and len(of_member) < LINES_PER_MEMBER

    def _open_line(self, peer: bytes, pool: LinePool, now: float) -> None:
        link = self._links[peer]
        # A pool exists only while its link has a ``working`` connection. The line takes the keys of
        # that connection, and the IP address and port to which the link leads.
        assert link.working is not None
        socket = None
        try:
            socket = self.new_socket(zmq.DEALER)
            # ``sockets`` keeps the transport's own sockets alive. The line's finalizer does that
            # for this one.
            self.sockets.discard(socket)
            line = Line(pool, socket, now, self.greeting_for(peer))
        except zmq.ZMQError as error:
            if socket is not None:
                close_monitored(self, socket)
            if error.errno not in NO_DESCRIPTOR:
                raise
            return
        socket.setsockopt(zmq.IMMEDIATE, 1)
        socket.setsockopt(zmq.RECONNECT_IVL, -1)
        if link.working.keys is not None:
            encrypt(socket, link.working.keys)
        socket.connect(endpoint(*link.leads_to))
        self._lines = [weakref.ref(one) for one in (*self.lines(), line)]
        pool.add_last(line)
