"""The hook in uvicorn ends the stores only if the process is about to be killed."""

import asyncio
import signal
import sys
from types import SimpleNamespace

import pytest

from dynamokv.runtime.servers import uvicorn


@pytest.mark.parametrize(
    ("captured", "expected"),
    [([signal.SIGTERM], ["shutdown", "end"]), ([signal.SIGINT], ["shutdown"]), ([], ["shutdown"])],
)
def test_uvicorn_ends_them_once_after_its_shutdown_at_sigterm(captured, expected, monkeypatch):
    steps = []

    class Server:
        _captured_signals = captured

        async def shutdown(self, sockets):
            steps.append("shutdown")

    def end():
        steps.append("end")

    monkeypatch.setitem(sys.modules, "uvicorn.server", SimpleNamespace(Server=Server))
    uvicorn.at_exit(end)
    uvicorn.at_exit(end)
    asyncio.run(Server().shutdown(sockets=None))
    assert steps == expected
