"""``dynamokv page``: a live page of a ring, for a browser on this machine."""

from __future__ import annotations

import argparse
import threading
from typing import Any

from dynamokv.cli import connection
from dynamokv.cli.http import serving
from dynamokv.cli.status import metrics_of_members, status_of

HELP = "show a ring on a live page in the browser, until Ctrl-C"
HOST = "127.0.0.1"

SUMMED = ("requests", "request_seconds", "storage_used", "hinted_keys", "hinted_bytes")
GREATEST = ("read_latency_p99", "write_latency_p99", "replication_lag", "loop_lag")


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

    def status(self) -> dict[str, Any]:
        """The status of the member at the given address."""
        return status_of(self._client, self._addresses, 2.0)

    def metrics(self) -> dict[str, Any]:
        """The sums of all members, or their greatest figures."""
        status = self._client.status()
        found = [*metrics_of_members(self._client, status).values()]
        return {
            **found[0],
            **{name: sum(one[name] for one in found) for name in SUMMED},
            **{name: max(one[name] for one in found) for name in GREATEST},
        }

    def ring(self) -> dict[str, Any]:
        """The owners of each partition."""
        return self._client.ring()
