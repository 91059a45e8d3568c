"""The entry of ``INSTALLED_APPS``, which starts the member together with the web application.

Rules:
    - The member starts before the first request. Otherwise an idle host would be missing from the
      ring, and the other hosts would wait for it.
    - A process serves requests if it builds Django's WSGI or ASGI handler. That is true of every
      server, and not of commands, scripts, or the reloader of ``runserver``. Django sends no signal
      for it, so the method that loads the middleware is wrapped.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cache, wraps
from typing import Any

from django.apps import AppConfig
from django.core import checks
from django.core.cache import caches
from django.core.handlers.asgi import ASGIHandler
from django.core.handlers.wsgi import WSGIHandler
from django.utils.module_loading import import_string

from dynamokv.contrib.django.cache import DynamoCache
from dynamokv.contrib.django.checks import check_caches, check_channel_layers
from dynamokv.contrib.django.sources import Lent, Source
from dynamokv.runtime.servers.detection import is_web_server


def start() -> None:
    """Start the members, or connect the clients, of all dynamokv caches in ``CACHES``, without
    waiting for the ring. With ``dynamokv.contrib.django`` in ``INSTALLED_APPS``, web servers do
    this automatically; a Celery worker may call ``start()``.

    Raises:
        ConfigError: a setting of a cache is wrong; the message names it.
    """
    _start(lent=True)


def _start(*, lent: bool) -> None:
    """``lent``: also the application's own handles, whose modules may need all applications."""
    for source in sources():
        if lent or not isinstance(source, Lent):
            source.start()


def sources() -> Iterator[Source]:
    """The sources of all dynamokv caches in ``CACHES``."""
    for alias, settings in caches.settings.items():
        backend = import_string(settings["BACKEND"])
        if isinstance(backend, type) and issubclass(backend, DynamoCache):
            yield caches[alias]._source


@cache
def start_with_the_application() -> None:
    """From now on, building a WSGI or ASGI application calls ``start``."""
    for handler in (WSGIHandler, ASGIHandler):
        handler.load_middleware = _starting(handler.load_middleware)


def _starting(load_middleware: Any) -> Any:
    @wraps(load_middleware)
    def start_and_load(*arguments: Any, **options: Any) -> None:
        start()  # first, because a middleware may use the cache while it is loaded
        load_middleware(*arguments, **options)

    return start_and_load


class DynamoKVConfig(AppConfig):  # type: ignore[misc]  # Django has no annotations
    """Starts the member in the processes that serve requests. It has no models."""

    name = "dynamokv.contrib.django"
    label = "dynamokv"

    def ready(self) -> None:
        """Django calls this in every process, including those that must not run the member."""
        checks.register(check_caches, checks.Tags.caches)
        checks.register(check_channel_layers, checks.Tags.caches)
        start_with_the_application()
        if is_web_server():
            _start(lent=False)  # a site of Channels may build no handler of Django
