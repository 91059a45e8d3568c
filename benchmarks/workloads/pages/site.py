"""The Django site that gunicorn's workers run. Each page tells how long it spent in the cache."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any, Final

from django.conf import settings
from django.contrib.sessions.backends.cache import KEY_PREFIX
from django.core.cache import cache
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, JsonResponse
from django.urls import path

from benchmarks.harness.calls import VALUE, VALUE_BYTES
from benchmarks.harness.servers import HOST, START_SECONDS
from dynamokv.wire.schema import is_write

FRAGMENT: Final = VALUE.hex()[:VALUE_BYTES]
LIFETIME_SECONDS: Final = 3600
COPY_ROWS: Final = """INSERT INTO cache SELECT ':1:fragment-' || number, value, expires
    FROM cache, generate_series(%s::int, %s::int) number WHERE cache_key = ':1:fragment-0'"""

WARM_READS: Final = 4
"""A key is borrowed after its third read."""


class AskedReads:
    """Counts the requests for reads that this worker makes, because its memory has no answer."""

    def __init__(self) -> None:
        self._count = 0

    def watch(self, session: Any) -> None:
        call_all = session.call_all

        def counted(messages: list[Any]) -> Any:
            self._count += not is_write(messages[0])
            return call_all(messages)

        session.call_all = counted

    def take(self) -> int:
        """Their number since the last call."""
        count, self._count = self._count, 0
        return count


asked: Final = AskedReads()


def _begin() -> float:
    asked.take()
    return time.perf_counter()


def _page(seconds: float, **shown: int) -> JsonResponse:
    return JsonResponse({"seconds": seconds, "asked": asked.take(), **shown})


def read(request: HttpRequest) -> JsonResponse:
    wanted, changed = (_keys(request.GET.getlist(name)) for name in ("get", "set"))
    began = _begin()
    visits = request.session["visits"]
    fragments = [cache.get(key) for key in wanted]
    for key in changed:
        cache.set(key, FRAGMENT)
    seconds = time.perf_counter() - began
    return _page(seconds, visits=visits, found=fragments.count(FRAGMENT))


def write(request: HttpRequest) -> JsonResponse:
    began = _begin()
    counter = cache.incr("counter")
    visits = request.session["visits"] = request.session["visits"] + 1
    request.session.save()  # here instead of in the middleware, so that it is timed
    seconds = time.perf_counter() - began
    request.session.modified = False
    return _page(seconds, visits=visits, counter=counter)


def change(_: HttpRequest, number: int) -> JsonResponse:
    began = _begin()
    cache.set(*_keys([number]), FRAGMENT)
    return _page(time.perf_counter() - began)


# Views that prepare a measurement.


def install(_: HttpRequest) -> JsonResponse:
    call_command("createcachetable")
    cache.set_many({"counter": 0, "fragment-0": FRAGMENT})
    return JsonResponse({})


def fill(_: HttpRequest, first: int, end: int) -> JsonResponse:
    if connection.vendor == "postgresql":  # Its `set` counts all rows, which would take hours.
        with connection.cursor() as cursor:
            cursor.execute(COPY_ROWS, (max(first, 1), end - 1))
    else:
        cache.set_many(dict.fromkeys(_keys(range(first, end)), FRAGMENT))
    return JsonResponse({})


def login(request: HttpRequest) -> JsonResponse:
    request.session.update({"visits": 0, "cart": FRAGMENT})
    return JsonResponse({})


def warm(request: HttpRequest, first: int, end: int) -> JsonResponse:
    sessions = [KEY_PREFIX + key for key in request.GET.getlist(settings.SESSION_COOKIE_NAME)]
    for _ in range(WARM_READS):
        cache.get_many(sessions + _keys(range(first, end)))
    return JsonResponse({"worker": os.getpid()})


def ring(_: HttpRequest) -> JsonResponse:
    status = cache.store.status()
    are_up = all(member["state"] == "up" for member in status["members"].values())
    return JsonResponse({"settled": status["healthy"] and are_up and not status["changes"]})


def counters(_: HttpRequest) -> JsonResponse:
    return JsonResponse(cache.store.metrics()["counters"])


def _keys(numbers: Any) -> list[str]:
    return [f"fragment-{number}" for number in numbers]


urlpatterns = [
    *(path(view.__name__, view) for view in (read, write, install, login, ring, counters)),
    path("change/<int:number>", change),
    path("fill/<int:first>/<int:end>", fill),
    path("warm/<int:first>/<int:end>", warm),
]


def _settings(store: str, options: dict[str, Any]) -> dict[str, Any]:
    """The settings that differ between the stores."""
    backends, others = "django.core.cache.backends", dict[str, Any]()
    backend: dict[str, Any]
    if store == "dynamokv":
        backend = {"BACKEND": "dynamokv.contrib.django.DynamoCache"}
        backend["OPTIONS"] = options | {"timeout": START_SECONDS}
        others["INSTALLED_APPS"] = ["dynamokv.contrib.django"]
    elif store in ("redis", "durable"):
        plain, durable = f"{backends}.redis.RedisCache", f"{__package__}.durable.backend"
        backend = {"BACKEND": plain if store == "redis" else durable}
        backend["LOCATION"] = f"redis://{HOST}:{options['port']}"
    else:
        backend = {"BACKEND": f"{backends}.db.DatabaseCache", "LOCATION": "cache"}
        backend["OPTIONS"] = {"MAX_ENTRIES": 10**9}
        database = {"ENGINE": "django.db.backends.postgresql", "CONN_MAX_AGE": None}
        address = {"HOST": HOST, "PORT": options["port"], "USER": "postgres", "NAME": "postgres"}
        others["DATABASES"] = {"default": database | address}
    return {"CACHES": {"default": backend | {"TIMEOUT": LIFETIME_SECONDS}}, **others}


def create(store: str, options_json: str, ready: str) -> Any:
    """The application of one worker, which announces itself by a file in the folder ``ready``."""
    settings.configure(
        ALLOWED_HOSTS=[HOST],
        DEBUG_PROPAGATE_EXCEPTIONS=True,
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="of a benchmark",
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
        **_settings(store, json.loads(options_json)),
    )
    application = get_wsgi_application()
    if store == "dynamokv":
        cache.store.status()  # waits for the ring
        asked.watch(cache.store._session)
    Path(ready, str(os.getpid())).touch()
    return application
