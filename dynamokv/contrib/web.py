"""HTTP responses for probes, metrics and the live page, shared by ``asgi`` and ``wsgi``.

==============  ==============================================================================
``/livez``      200 while the process answers, also while it joins; 503 if its join has failed
``/readyz``     200 while this host should get requests; else 503, and the reason as JSON
``/metrics``    for Prometheus (needs the extra ``metrics``)
``/status.json``  ``status()``, ``metrics()`` with the backlogs of feeds, and ``ring()``
``/indexes.json``  the definitions and states of the stored indexes
``/``           a page that shows all this
==============  ==============================================================================

``/readyz`` judges by the default consistency level of the store. If a service's buckets use another
level, name that level in the probe's URL, as in ``/readyz?consistency=ANY``.

All paths are read-only and need no login, and an application may be public. So by default only the
two probes are served, without their reasons. Everything else is served only with ``details=True``,
because it shows addresses, paths, sizes, and the names of indexes and feeds with their buckets and
fields, but no keys or values.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping
from importlib.resources import files
from typing import Any, Final, cast
from urllib.parse import parse_qs, quote

from dynamokv.api.for_adapters.any_store import join_error
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.errors import UsageError
from dynamokv.types import Consistency
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.status import Status

JSON: Final = "application/json"
PAGE_FILE: Final = "page.html"

LEVEL_NOT_REACHED: Final = (
    "this host does not reach the probe's consistency level: start the members that are down, "
    "or choose a lower level"
)

SHOWN: Final[Mapping[str, tuple[str, ...]]] = {
    "/livez": (),
    "/readyz": ("status",),
    "/metrics": ("status", "metrics"),
    "/status.json": ("status", "metrics", "ring"),
    "/indexes.json": ("indexes",),
    "/": (),
}
"""Each path, and the reports of the store that it shows. Indexes have a path of their own, because
reading them needs a majority of owners, and ``/status.json`` has to work even without a
majority."""

PROBES: Final = ("/livez", "/readyz")


class Response(NamedTuple):
    """An HTTP response. ``kind`` is its content type."""

    status: int
    kind: str
    body: bytes

    @property
    def headers(self) -> list[tuple[str, str]]:
        """The HTTP headers, which forbid caching."""
        return [("Content-Type", self.kind), ("Cache-Control", "no-store")]


def question(store: Any, name: str) -> Callable[[], Any]:
    """The function that returns a report named in ``SHOWN``: as a rule, the store's method of that
    name. The report ``indexes`` is read from the ring. If ``store`` is not a real dynamokv handle,
    that report is an empty list."""
    if name == "indexes" and not hasattr(store, name):
        return Internals(store).stored_indexes if isinstance(store, BaseStore) else list
    return cast("Callable[[], Any]", getattr(store, name))


def liveness(store: object) -> Response:
    """The answer for ``/livez``. Sends no request to the member, so it never blocks."""
    if (error := join_error(store)) is not None:
        return _json(503, {"live": False, "reason": f"this member could not join: {error}"})
    return _json(200, {"live": True})


def readiness(ready: bool, reason: str) -> Response:
    """The answer for ``/readyz``."""
    return _json(200 if ready else 503, {"ready": ready, "reason": reason})


def without_reason(probe: Response) -> Response:
    """The answer of a probe without its reason, which may name addresses and paths."""
    if probe.status == 200:  # a success has no reason
        return probe
    return _json(probe.status, json.loads(probe.body) | {"reason": ""})


def parse_level(consistency: Consistency | str | int | None) -> int | None:
    """The level of a probe; None for the store's default. Raises ``UsageError``."""
    return None if consistency is None else Consistency.parse(consistency)


def _probe(status: Status, query: str, level: int | None) -> Response:
    try:
        for name in parse_qs(query, keep_blank_values=True).get("consistency", ()):
            level = Consistency.parse(name)
    except UsageError as error:
        return _json(400, {"ready": False, "reason": str(error)})
    ready = status["ready"]
    reason = status["not_ready_because"]
    if level is not None:
        ready = level in status["ready_at"]
        reason = reason or LEVEL_NOT_REACHED
    # The status also gives a reason if the host is ready but not healthy. A successful probe leaves
    # that reason out.
    return readiness(ready, "" if ready else reason)


def answer(
    path: str, found: Mapping[str, Any], query: str = "", level: int | None = None
) -> Response:
    """The answer for a path of ``SHOWN``. ``found`` has the path's reports, by their names.
    ``/readyz`` judges by the level in the URL's ``query``, or else by ``level``."""
    if path == "/readyz":
        return _probe(found["status"], query, level)
    if path == "/metrics":
        try:
            from dynamokv.contrib import prometheus
        except ImportError as error:
            return Response(501, "text/plain; charset=utf-8", f"{error}\n".encode())
        return Response(200, *prometheus.exposition(found["status"], found["metrics"]))
    if path == "/status.json":
        return _json(200, found)
    if path == "/indexes.json":
        return _json(200, found["indexes"])
    page = files(__package__).joinpath(PAGE_FILE).read_bytes()
    return Response(200, "text/html; charset=utf-8", page)


def failure(path: str, error: Exception) -> Response:
    """The answer if the member could not be asked."""
    return (
        readiness(ready=False, reason=str(error)) if path == "/readyz" else _json(503, str(error))
    )


def page_without_slash(mount: bytes) -> Response:
    """The page, for a URL without the final slash, such as ``/ring``. A browser would resolve the
    page's relative links against ``/``, so the mount's last segment is put before each link. The
    links stay relative, because a proxy may have cut a prefix off the path."""
    page = answer("/", {})
    segment = quote(mount.rpartition(b"/")[2])
    return page._replace(body=page.body.replace(b'fetch("', f'fetch("./{segment}/'.encode()))


def absent(path: str) -> Response:
    """The answer for a path that is not in ``SHOWN``."""
    return _json(404, f"unknown path {path}: use one of {', '.join(SHOWN)}")


def withheld() -> Response:
    """The answer for all paths but the probes, unless the application has asked for details."""
    return _json(404, f"only {' and '.join(PROBES)} are served: the rest needs details=True")


def _json(status: int, content: Any) -> Response:
    return Response(status, JSON, json.dumps(content, default=str).encode())
