"""The hook in uvicorn ends the stores only if the process is about to be killed."""

import asyncio
import signal

import pytest

from dynamokv.runtime.servers import uvicorn


@pytest.mark.parametrize(
    ("number", "handler", "is_killed"),
    [
        (signal.SIGTERM, signal.SIG_DFL, True),
        (signal.SIGTERM, signal.SIG_IGN, False),
        (signal.SIGTERM, print, False),
        (signal.SIGINT, signal.SIG_DFL, False),
        (None, signal.SIG_DFL, False),
    ],
)
def test_uvicorn_ends_them_once_after_its_shutdown(number, handler, is_killed, monkeypatch):
    steps, kind = [], pytest.importorskip("uvicorn").Server

    async def shutdown(self, sockets):
        steps.append("shutdown")

    def end():
        steps.append("end")

    monkeypatch.setattr(kind, "shutdown", shutdown)
    monkeypatch.setattr(signal, "raise_signal", lambda _: None)
    for name, value in ("_end", None), ("_stopped", None), ("_delayers", type(uvicorn._delayers)()):
        monkeypatch.setattr(uvicorn, name, value)
    uvicorn.at_exit(end)
    uvicorn.at_exit(end)
    server, before = kind(None), signal.signal(signal.SIGTERM, handler)
    try:
        with server.capture_signals():
            if number:
                server.handle_exit(number, None)
            assert uvicorn.is_ending(is_program=lambda: False) is is_killed
            assert uvicorn.is_ending(is_program=lambda: True) is bool(number)
            asyncio.run(server.shutdown(sockets=None))
    finally:
        signal.signal(signal.SIGTERM, before)
    assert steps == ["shutdown", "end"][: 1 + is_killed]
    assert not uvicorn.is_ending(is_program=lambda: False)
