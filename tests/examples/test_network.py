"""The proxies of the examples know which process has connected, with and without ``/proc``."""

from __future__ import annotations

import os
import socket

import pytest

from examples.helpers import network
from tests.support import needs


@pytest.mark.parametrize(
    "tables",
    [
        pytest.param(network.TCP_TABLES, marks=needs.proc, id="proc"),
        pytest.param([], marks=[needs.program("lsof"), pytest.mark.slow], id="lsof"),
    ],
)
def test_the_caller_of_a_connection_is_found(tables, monkeypatch):
    monkeypatch.setattr(network, "TCP_TABLES", tables)
    with (
        socket.create_server((network.HOST, 0)) as server,
        socket.create_connection(server.getsockname()) as connection,
    ):
        ports = connection.getsockname()[1], server.getsockname()[1]
        assert network.caller_of(*ports, [os.getpid()]) == os.getpid()
    assert network.caller_of(*ports, [os.getpid()]) is None
