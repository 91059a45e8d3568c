"""The pages of the Django site."""

import os
import sys

from django.conf import settings
from django.contrib.sessions.backends.cache import KEY_PREFIX
from django.core.cache import cache
from django.http import HttpResponse
from django.urls import path

from dynamokv import Overloaded
from tests.nemesis.platform import pages
from tests.waiting import pass_time

ENTRY_BYTES = 100_000
BACKOFF_SECONDS = 0.25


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


def shared(page):
    return lambda request, **parts: HttpResponse(page(cache.store, **parts))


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
    path("counter/<action>/<key>", shared(pages.counter)),
    path("lock", shared(pages.hold_lock)),
    path("note/<action>/<key>", shared(pages.note)),
    path("whole", shared(pages.whole_ring)),
    path("fill/<megabyte>", fill),
    path("cached/<megabyte>", cached_bytes),
    path("recycle", lambda request: HttpResponse()),
]
