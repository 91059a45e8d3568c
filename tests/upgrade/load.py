"""Clients and workers of both releases take turns at writing and reading. No call may fail."""

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from tests.upgrade.programs import turns
from tests.upgrade.rings import assert_understood_all
from tests.waiting import SECONDS, pass_time, until

REST_SECONDS = 0.02

PATIENT = {"request_timeout": SECONDS}


class Load:
    """Has a client of each release. With ``workers``, each also has a worker on host 0, whose
    member must be shared."""

    def __init__(self, ring, old, new, *, workers=False, **settings):
        self._ring, self._turn = ring, 0
        self.clients = [it.connect(ring.seeds, **PATIENT, **settings) for it in (old, new)]
        self.workers = [ring.attach(it, 0) for it in (old, new) if workers]
        self.handles = self.clients + self.workers
        self.clients[0].run(turns.prepare)
        self._take_turn(self.handles)
        self._listeners = [it.run(turns.Listener) for it in self.handles]

    def _take_turn(self, handles):
        """One handle writes, and the next one, which has the other release, reads."""
        self._turn += 1
        handles[self._turn % len(handles)].run(turns.write, self._turn)
        handles[(self._turn + 1) % len(handles)].run(turns.read, self._turn)

    @contextmanager
    def running(self, handles=None):
        """These handles, or all, take turns during the block, and each takes one after it."""
        handles, has_ended = handles or self.handles, threading.Event()

        def keep_calling():
            while not has_ended.wait(REST_SECONDS):
                self._take_turn(handles)

        with ThreadPoolExecutor(1) as pool:
            calls = pool.submit(keep_calling)
            try:
                yield
            finally:
                has_ended.set()
            calls.result()
        for _ in handles:
            self._take_turn(handles)

    def restart(self, number, release, **settings):
        """One step of an upgrade or a rollback. Workers rest while their member is away."""
        with self.running(self.clients if number == 0 else self.handles):
            assert_understood_all(self._ring.members[number])
            self._ring.stop(number)
        with self.running(self.clients if number == 0 else self.handles):
            self._ring.start(release, number, **settings)
            self._ring.settle()
        self.check_receivers()

    def check_receivers(self):
        """The watches and subscriptions from the beginning still deliver. A message may be lost
        while a subscription moves to another member, so it is repeated."""

        def all_have_heard():
            self.handles[self._turn % len(self.handles)].publish("news", self._turn)
            pass_time(REST_SECONDS)
            return all(it.has_heard(self._turn) for it in self._listeners)

        until(all_have_heard, "all watches and subscriptions deliver")

    def check(self):
        """All that was ever written is there, and no process has rejected a frame."""
        for handle in *self._ring.members.values(), *self.handles:
            handle.run(turns.read_all, self._turn)
            assert_understood_all(handle)
