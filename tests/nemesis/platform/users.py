"""The users of the site, behind a load balancer that picks any ready host, and never retries.

A stray only gets writes that nobody reads, so that its own ring has something to lose.
"""

from __future__ import annotations

import itertools
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial

BROWSERS = 4
REST_SECONDS = 0.25
"""Between two requests of a user, on average."""
COUNTERS = 8
UNREADABLE_MAX = 20
"""Each takes a timeout, so the final check gives up after this many sessions."""


@dataclass
class Session:
    """``value`` was acknowledged last. A change that failed may be applied at any time."""

    cookie: str
    value: str
    failed_changes: set[str] = field(default_factory=set)
    is_lost: bool = False


class Users:
    """``atomic``: sessions are atomic keys. Otherwise a failed change may show, and then not."""

    def __init__(self, platform, report, random, *, atomic=True):
        self._atomic = atomic
        self._platform, self._report, self._random = platform, report, random
        self._sessions, self._values = [], map(str, itertools.count())

    @contextmanager
    def at_work(self):
        """They log in, read and change sessions, count, contend for a lock, and compare hosts."""
        has_ended = threading.Event()

        def repeat(turn):
            while not has_ended.wait(self._random.uniform(0, 2 * REST_SECONDS)):
                turn()

        turns = [partial(self._browse, self._sessions[n::BROWSERS]) for n in range(BROWSERS)]
        turns += [self._count, partial(self.request, "/lock", write=True, short_timeout=True)] * 2
        turns += [self.compare_hosts, self._write_to_strays]
        with ThreadPoolExecutor(len(turns)) as pool:
            ends = pool.map(repeat, turns)
            try:
                yield
            finally:
                has_ended.set()
            list(ends)

    def request(self, path, cookie="", *, write, host=None, short_timeout=False):
        """The text and the cookie of the answer, or None."""
        hosts, report = self._platform.hosts, self._report
        began = hosts.now()
        if not (ready := self._ready()):
            report.count("requests", "not sent, because no host was ready")
            return None
        if host is None:
            host = self._random.choice(ready)
        elif host not in ready:
            return None
        report.count("requests", "sent")
        try:
            answer = hosts.get(host, path, cookie)
        except OSError as error:
            ended = hosts.now()
            excuse = self._platform.excuses.for_request(
                host, began, ended, write=write, short_timeout=short_timeout
            )
            if excuse:
                report.count("requests", f"failed, excused by {excuse}")
            else:
                report.count("requests", "failed without an excuse")
                report.find(f"{host}: {path} failed after {ended - began:.2f} s: {error}")
            return None
        report.answered(hosts.now() - began)
        return answer

    def log_in(self):
        """The new session, or None."""
        value = next(self._values)
        if (answer := self.request(f"/session/{value}", write=True)) is None:
            return None
        self._report.count("sessions", "begun")
        self._sessions.append(session := Session(answer[1], value))
        return session

    def log_in_many(self, count):
        answer = self.request(f"/sessions/{count}", write=True)
        for key in answer[0].split() if answer else ():
            self._report.count("sessions", "begun")
            self._sessions.append(Session(f"sessionid={key}", key))

    def read(self, session):
        """Returns whether the site answered."""
        if answer := self.request("/session", session.cookie, write=False):
            self._compare(session, answer[0])
        return answer is not None

    def change(self, session):
        value = next(self._values)
        if answer := self.request(f"/session/{value}", session.cookie, write=True):
            self._compare(session, answer[0])
            session.value = value
        else:
            session.failed_changes.add(value)

    def compare_hosts(self):
        """All ready hosts are one store: what is written on one shows on another."""
        if len(ready := self._ready()) < 2:
            return
        (writer, reader), key = self._random.sample(ready, 2), f"note{next(self._values)}"
        if self.request(f"/note/put/{key}", write=True, host=writer) and (
            answer := self.request(f"/note/get/{key}", write=False, host=reader)
        ):
            self._report.count("hosts", "compared")
            if answer[0] != key:
                self._report.find(f"{writer} and {reader} are ready, and are not one store")

    def read_everything(self):
        """At the end. A session that cannot be read at the second attempt is lost."""
        self._report.log(f"reading all {len(self._sessions):,} sessions")
        unreadable = []

        def check(session):
            if len(unreadable) >= UNREADABLE_MAX:
                self._report.count("sessions", "not checked, after many that were unreadable")
            elif self.read(session) or self.read(session):
                self._report.count("sessions", "read at the end")
            else:
                unreadable.append(session)
                self._lose(session, "it cannot be read")

        with ThreadPoolExecutor(BROWSERS) as pool:
            list(pool.map(check, self._sessions))
        for key in range(COUNTERS):
            self.request(f"/counter/get/{key}", write=False)

    def _ready(self):
        return [host for host in self._platform.ready() if host not in self._platform.strays]

    def _write_to_strays(self):
        for host in self._platform.strays.intersection(self._platform.ready()):
            with suppress(OSError):
                self._platform.hosts.get(host, "/note/put/guest")
                self._report.count("requests", "writes to a stray")

    def _browse(self, own):
        if own and self._random.random() < 0.85:
            # Recent sessions are read repeatedly, and so under read leases.
            session = self._random.choice(self._random.choice((own, own[-2:])))
            self._random.choice((self.read, self.read, self.change))(session)
        elif session := self.log_in():
            own.append(session)

    def _count(self):
        action = self._random.choice(("incr", "incr", "get"))
        key = self._random.randrange(COUNTERS)
        self.request(f"/counter/{action}/{key}", write=action == "incr")

    def _compare(self, session, shown):
        if shown in session.failed_changes:
            if self._atomic:
                session.failed_changes.remove(shown)
                session.value = shown
        elif shown != session.value:
            self._lose(session, f"it shows {shown!r}, and not {session.value!r}")

    def _lose(self, session, how):
        if not session.is_lost:
            session.is_lost = True
            self._report.count("sessions", "lost")
            self._report.find(f"{session.cookie} is lost: {how}")
