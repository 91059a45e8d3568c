"""``dynamokv page``: a live page of a ring, for a browser on this machine."""

from __future__ import annotations

import argparse
import threading
from typing import Any

from dynamokv.cli import connection
from dynamokv.cli.http import serving
from dynamokv.cli.status import status_of
from dynamokv.contrib.ring_metrics import RingMetrics

HELP = "show a ring on a live page in the browser, until Ctrl-C"
HOST = "127.0.0.1"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """The arguments of the command."""
    parser.add_argument(
        "addresses", nargs="*", metavar="ADDRESS", help=f"the member to ask: {connection.RING}"
    )
    connection.add_arguments(parser)
    parser.add_argument("--port", type=int, default=0, help="of the page; default: a free one")


def run(arguments: argparse.Namespace) -> int:
    """Serve the page."""
    with (
        connection.connected(arguments, arguments.addresses) as client,
        serving(Ring(client, arguments.addresses), HOST, arguments.port) as url,
    ):
        print(url, flush=True)
        threading.Event().wait()
    return 0


class Ring:
    """A whole ring as one store: the status of one member, and the metrics of all."""

    def __init__(self, client: connection.Store, addresses: list[str]) -> None:
        self._client = client
        self._addresses = addresses
        self._metrics = RingMetrics()

    def status(self) -> dict[str, Any]:
        """The status of the member at the given address."""
        return status_of(self._client, self._addresses, 2.0)

    def metrics(self) -> dict[str, Any]:
        """The sums of all members, or their greatest figures."""
        return self._metrics.read(self._client, self._client.status())

    def ring(self) -> dict[str, Any]:
        """The owners of each partition."""
        return self._client.ring()
