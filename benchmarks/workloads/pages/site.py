"""The Django site that gunicorn's workers run. Each page tells how long it spent in the cache."""

from __future__ import annotations

import json
import os
import time
from pathlib import Path
from typing import Any, Final

from django.conf import settings
from django.core.cache import cache
from django.core.management import call_command
from django.core.wsgi import get_wsgi_application
from django.db import connection
from django.http import HttpRequest, JsonResponse
from django.urls import path

from benchmarks.harness.calls import VALUE, VALUE_BYTES
from benchmarks.harness.servers import HOST, START_SECONDS

FRAGMENT: Final = VALUE.hex()[:VALUE_BYTES]
LIFETIME_SECONDS: Final = 3600
COPY_ROWS: Final = """INSERT INTO cache SELECT ':1:fragment-' || number, value, expires
    FROM cache, generate_series(%s::int, %s::int) number WHERE cache_key = ':1:fragment-0'"""


def read(request: HttpRequest) -> JsonResponse:
    wanted, changed = (_keys(request.GET.getlist(name)) for name in ("get", "set"))
    began = time.perf_counter()
    visits = request.session["visits"]
    fragments = [cache.get(key) for key in wanted]
    for key in changed:
        cache.set(key, FRAGMENT)
    seconds = time.perf_counter() - began
    return JsonResponse({"seconds": seconds, "visits": visits, "found": fragments.count(FRAGMENT)})


def write(request: HttpRequest) -> JsonResponse:
    began = time.perf_counter()
    counter = cache.incr("counter")
    visits = request.session["visits"] = request.session["visits"] + 1
    request.session.save()  # here instead of in the middleware, so that it is timed
    seconds = time.perf_counter() - began
    request.session.modified = False
    return JsonResponse({"seconds": seconds, "visits": visits, "counter": counter})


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


def warm(_: HttpRequest, fragments: int) -> JsonResponse:
    cache.get_many(_keys(range(fragments)))
    return JsonResponse({})


def counters(_: HttpRequest) -> JsonResponse:
    return JsonResponse(cache.store.metrics()["counters"])


def _keys(numbers: Any) -> list[str]:
    return [f"fragment-{number}" for number in numbers]


urlpatterns = [
    *(path(view.__name__, view) for view in (read, write, install, login, counters)),
    path("fill/<int:first>/<int:end>", fill),
    path("warm/<int:fragments>", warm),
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
    Path(ready, str(os.getpid())).touch()
    return application
