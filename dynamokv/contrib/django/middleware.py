"""The middleware that answers ``/readyz`` and ``/livez`` for all dynamokv caches of a site.

Rules:
    - The middleware is first in ``MIDDLEWARE``, and never asks for the request's host. A probe
      comes by plain HTTP to an IP address. ``ALLOWED_HOSTS`` would refuse that address.
      ``SECURE_SSL_REDIRECT`` would answer with a redirect, which Kubernetes takes for success.
    - A probe does not wait until the member has joined its ring, because a waiting probe would
      occupy a worker of the web server.
    - The reason why a host is not ready names addresses and paths, and the site is public. So a
      response includes the reason only if the settings ask for that, and the request has not come
      through a proxy.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

from asgiref.sync import iscoroutinefunction, sync_to_async
from django.conf import settings
from django.http import HttpResponse

from dynamokv.contrib import web
from dynamokv.contrib.django.apps import sources
from dynamokv.errors import DynamoKVError

PATHS: Final = frozenset({"/readyz", "/readyz/", "/livez", "/livez/"})

PROXY_HEADERS: Final = ("HTTP_FORWARDED", "HTTP_X_FORWARDED_FOR", "HTTP_X_REAL_IP")


def probes(get_response: Callable[[Any], Any]) -> Callable[[Any], Any]:
    """A middleware that serves ``/readyz`` and ``/livez``. Put it first in ``MIDDLEWARE``.

    With ``DYNAMOKV_PROBE_DETAILS = True`` in the settings, ``/readyz`` also gives its reason, which
    may name your hosts. A request with ``Forwarded``, ``X-Forwarded-For`` or ``X-Real-IP`` never
    gets that.

    Args:
        get_response: the rest of the site, which Django passes.
    """

    def respond(request: Any) -> Any:
        return _probe(request) if request.path_info in PATHS else get_response(request)

    async def respond_async(request: Any) -> Any:
        if request.path_info in PATHS:
            return await sync_to_async(_probe, thread_sensitive=False)(request)
        return await get_response(request)

    return respond_async if iscoroutinefunction(get_response) else respond


vars(probes).update(sync_capable=True, async_capable=True)


def _probe(request: Any) -> Any:
    query = request.META.get("QUERY_STRING", "")
    if request.path_info.startswith("/livez"):
        # Always alive. A web server's process keeps trying to join, so a restart would not help.
        answer = web.liveness(store=None)
    elif getattr(settings, "DYNAMOKV_PROBE_DETAILS", False) and not _is_forwarded(request):
        answer = _readiness(query)
    else:
        answer = web.without_reason(_readiness(query))
    response = HttpResponse(answer.body, status=answer.status, headers=dict(answer.headers))
    response._has_been_logged = True  # or Django mails each 503 to ADMINS
    return response


def _is_forwarded(request: Any) -> bool:
    return any(header in request.META for header in PROXY_HEADERS)


def _readiness(query: str) -> web.Response:
    """The worst readiness among the site's dynamokv caches. A site without any is always ready."""
    try:
        answers = [
            web.answer("/readyz", {"status": source.status()}, query) for source in sources()
        ]
    except DynamoKVError as error:
        return web.failure("/readyz", error)
    # Responses are tuples that begin with their HTTP status, so a 503 wins over a 200.
    return max(answers, default=web.readiness(ready=True, reason=""))
