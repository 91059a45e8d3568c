"""Probes, metrics and a live page as a WSGI application, and a join that runs in the background, so
that the server can answer probes meanwhile.

::

    from dynamokv.contrib.wsgi import Monitor, join_in_background

    kv = join_in_background(shared=True, data_dir="ring")
    app.wsgi_app = DispatcherMiddleware(app.wsgi_app, {"/ring": Monitor(kv)})  # Flask
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from http import HTTPStatus
from typing import Any, Unpack

import dynamokv
from dynamokv.api.for_adapters.any_store import STARTUP_WAIT_SECONDS
from dynamokv.config.keywords import NodeSettings
from dynamokv.contrib import web
from dynamokv.contrib.feed_backlogs import FeedBacklogs
from dynamokv.contrib.ring_metrics import RingMetrics, is_client
from dynamokv.errors import DynamoKVError
from dynamokv.types import Consistency
from dynamokv.util.durations import Duration


class Monitor:
    """A WSGI application that serves the probes ``/livez`` and ``/readyz``, and more if asked.

    Args:
        store: a ``Node``, or a ``Client``, whose metrics are those of the whole ring.
        consistency: the level by which ``/readyz`` judges, such as ``"ANY"`` if the service's
            buckets use that. Default: the store's. ``/readyz?consistency=ANY`` does the same.
        details: also serve the probes' reasons, ``/metrics`` and a status page. They show
            addresses, paths and names without a login, so keep them from the public.
    """

    def __init__(
        self,
        store: Any,
        *,
        consistency: Consistency | str | int | None = None,
        details: bool = False,
    ) -> None:
        self._store = store
        self._level = web.parse_level(consistency)
        self._details = details
        self._ring = RingMetrics()
        self._backlogs = FeedBacklogs()

    def __call__(self, environ: dict[str, Any], start: Callable[..., object]) -> Iterable[bytes]:
        """Answer one request."""
        path = environ.get("PATH_INFO")
        mount = environ.get("SCRIPT_NAME", "")
        query = environ.get("QUERY_STRING", "")
        if not self._details:
            # ``withheld`` is a 404.
            response = (
                web.without_reason(self._answer(path, query))
                if path in web.PROBES
                else web.withheld()
            )
        elif not path and mount.rpartition("/")[2]:
            # The mount point without its final slash, where the page needs other relative links.
            response = web.page_without_slash(mount.encode("latin-1"))
        else:
            response = self._answer(path or "/", query)
        start(f"{response.status} {HTTPStatus(response.status).phrase}", response.headers)
        return [response.body]

    def _answer(self, path: str, query: str) -> web.Response:
        """The response for a path. ``web.SHOWN`` names, for each path, the reports that it shows,
        such as ``status``. ``web.question`` returns the function that gets such a report from the
        store."""
        if path not in web.SHOWN:
            return web.absent(path)
        if path == "/livez":
            return web.liveness(self._store)
        reports: dict[str, Any] = {}
        try:
            for name in web.SHOWN[path]:
                # A client combines the metrics of all members. It needs the status to know the
                # members, and ``SHOWN`` lists the status before the metrics.
                if name == "metrics" and is_client(self._store):
                    reports[name] = self._ring.read(self._store, reports["status"])
                else:
                    reports[name] = web.question(self._store, name)()
            if "metrics" in reports:
                backlogs = self._backlogs.figures(self._store, reports["status"])
                reports["metrics"] = reports["metrics"] | backlogs
        except DynamoKVError as error:
            return web.failure(path, error)
        return web.answer(path, reports, query, self._level)


def join_in_background(
    address: str | None = None,
    *,
    startup_wait: Duration | None = STARTUP_WAIT_SECONDS,
    **settings: Unpack[NodeSettings],
) -> dynamokv.Node:
    """Like ``dynamokv.join``, but blocks for at most ``startup_wait`` seconds.

    If the member has not joined by then, it keeps joining in the background. Until the join
    completes, ``/readyz`` answers 503, and calls raise ``Unavailable``.

    Args:
        address, settings: as for ``join``.
        startup_wait: in seconds. None waits until the member has joined.

    Raises:
        ConfigError, JoinError, StorageError: as for ``join``, if the join fails within
            ``startup_wait``. After that time, nothing is raised: a ``JoinTimeout`` leads to another
            attempt, and any other error makes ``/livez`` fail.
    """
    from dynamokv.api.for_adapters.background import BackgroundNode  # not for a client's Monitor

    return BackgroundNode(address, startup_wait, **settings)
