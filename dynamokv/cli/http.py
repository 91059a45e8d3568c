"""A small web server for the probes, the metrics and the page of a member or a ring."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from socketserver import TCPServer, ThreadingMixIn
from typing import Any
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

from dynamokv.contrib.wsgi import Monitor
from dynamokv.errors import ConfigError


@contextmanager
def serving(store: Any, host: str, port: int, *, details: bool) -> Iterator[str]:
    """Serve the health probes of the store in threads of their own, and yield the server's URL.
    With ``details``, the WSGI application ``Monitor`` also serves metrics and a status page."""
    kind, shown = (_Server6, f"[{host}]") if ":" in host else (_Server, host)
    try:
        server = make_server(host, port, Monitor(store, details=details), kind, _Quiet)
    except (OSError, OverflowError) as error:
        raise ConfigError(f"cannot serve HTTP at {shown}:{port}: {error}") from None
    with server:
        threading.Thread(target=server.serve_forever, name="dynamokv-http", daemon=True).start()
        try:
            yield f"http://{shown}:{server.server_port}/"
        finally:
            server.shutdown()


class _Server(ThreadingMixIn, WSGIServer):
    daemon_threads = True

    def server_bind(self) -> None:
        """Bind without the base class's reverse look-up of the host, which can take seconds."""
        TCPServer.server_bind(self)
        self.server_name, self.server_port = self.socket.getsockname()[:2]
        self.setup_environ()


class _Server6(_Server):
    address_family = socket.AF_INET6


class _Quiet(WSGIRequestHandler):
    def log_message(self, format: str, *arguments: object) -> None:
        """Log nothing, because health probes arrive every few seconds."""
