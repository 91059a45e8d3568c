"""The pages of the site. Each worker records its calls of counters and locks, for the checkers."""

import os
import socket
import sys
from pathlib import Path

from django.conf import settings
from django.contrib.sessions.backends.cache import KEY_PREFIX
from django.core.cache import cache
from django.http import HttpResponse
from django.urls import path

from dynamokv import Overloaded
from tests.nemesis.caller import outcome_of
from tests.nemesis.history import Outcome, Recorder
from tests.waiting import pass_time

LOCK_TTL_SECONDS = 2.0
LOCK_WAIT_SECONDS = 0.5
LOCK_HOLD_SECONDS = 0.2
ENTRY_BYTES = 100_000
BACKOFF_SECONDS = 0.25

recorder = Recorder(Path("history"), f"{socket.gethostname()}.{os.urandom(3).hex()}", origin=0)


def recorded(workload, key, action, argument, call):
    number = recorder.begin(workload, key, action, argument)
    try:
        result = call()
    except Exception as error:
        recorder.end(number, outcome_of(error), f"{type(error).__name__}: {error}")
        raise
    recorder.end(number, Outcome.OK, result)
    return result


def session(request, value=None):
    """Answers with what the session held before."""
    before = request.session.get("value", "logged out")
    if value is not None:
        request.session["value"] = value
    return HttpResponse(before)


def log_in_many(request, count):
    """Stores sessions in one call, as Django's engine would one by one. Each holds its own key."""
    keys = [os.urandom(16).hex() for _ in range(count)]
    _load({KEY_PREFIX + key: {"value": key} for key in keys}, settings.SESSION_COOKIE_AGE)
    return HttpResponse(" ".join(keys))


def counter(request, action, key):
    counters = cache.store.atomic("counters")
    calls = {"incr": lambda: counters.incr(key), "get": lambda: counters.get(key, 0)}
    return HttpResponse(recorded("counters", key, action, None, calls[action]))


def hold_lock(request):
    lock, holder = cache.store.lock("lock", ttl=LOCK_TTL_SECONDS), os.urandom(8).hex()

    def acquire():
        return lock.token if lock.acquire(timeout=LOCK_WAIT_SECONDS) else None

    if recorded("locks", "lock", "acquire", holder, acquire) is not None:
        pass_time(LOCK_HOLD_SECONDS)
        recorded("locks", "lock", "held", holder, lambda: lock.held)
        recorded("locks", "lock", "release", holder, lock.release)
    return HttpResponse()


def fill(request, megabyte):
    _load({key: os.urandom(ENTRY_BYTES) for key in _keys(megabyte)}, None)
    return HttpResponse()


def _load(entries, timeout):
    """A bulk load saturates the ring, so it backs off when it is told to."""
    while True:
        try:
            assert not cache.set_many(entries, timeout)
        except Overloaded:
            pass_time(BACKOFF_SECONDS)
        else:
            return


def cached_bytes(request, megabyte):
    return HttpResponse(sum(len(cache.get(key, b"")) for key in _keys(megabyte)))


def _keys(megabyte):
    return [f"{megabyte}.{number}" for number in range(1_000_000 // ENTRY_BYTES)]


def handler500(request):
    return HttpResponse(f"{type(sys.exception()).__name__}: {sys.exception()}", status=500)


urlpatterns = [
    path("session", session),
    path("session/<value>", session),
    path("sessions/<int:count>", log_in_many),
    path("counter/<action>/<key>", counter),
    path("lock", hold_lock),
    path("fill/<megabyte>", fill),
    path("cached/<megabyte>", cached_bytes),
    path("recycle", lambda request: HttpResponse()),
]
