"""The wrapper of uvicorn's ``shutdown``: when it is there, and when it ends the stores."""

import asyncio
import signal
from weakref import WeakSet

import pytest

import dynamokv
from dynamokv.runtime.servers import uvicorn
from tests.waiting import until


class Handle:
    pass


@pytest.fixture
def steps():
    return []


@pytest.fixture
def server(steps, monkeypatch):
    class Server(pytest.importorskip("uvicorn").Server):
        async def shutdown(self, sockets):
            steps.append("shutdown")

    monkeypatch.setattr(signal, "raise_signal", lambda _: None)
    fresh = {"_server": None, "_has_stopped": False, "_handles": WeakSet()}
    for name, value in {**fresh, "delayers": type(uvicorn.delayers)()}.items():
        monkeypatch.setattr(uvicorn, name, value)
    uvicorn._find_capture_signals.cache_clear()
    before = signal.getsignal(signal.SIGTERM)
    yield Server(None)
    signal.signal(signal.SIGTERM, before)


@pytest.mark.parametrize("is_chained", [False, True])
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
def test_uvicorn_ends_them_once_after_its_shutdown(
    number, handler, is_killed, is_chained, server, steps
):
    async def serve():
        for handle in handles:
            uvicorn.at_exit(handle, lambda: steps.append("end"))
        if number:
            server.handle_exit(number, None)
        assert uvicorn.is_ending(is_program=lambda: False) is is_killed
        assert uvicorn.is_ending(is_program=lambda: True) is bool(number)
        await server.shutdown(sockets=None)

    handles = Handle(), Handle()
    signal.signal(signal.SIGTERM, handler)
    with server.capture_signals():
        if is_chained:
            signal.signal(signal.SIGTERM, lambda *found: server.handle_exit(*found))
        asyncio.run(serve())
    assert steps == ["shutdown", "end"][: 1 + is_killed]
    assert not uvicorn.is_ending(is_program=lambda: False)


def test_a_signal_that_the_program_has_survived_is_no_stop_for_later_handles(server):
    async def open_and_close():
        uvicorn.at_exit(handle := Handle(), bool)
        uvicorn.release(handle)

    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    with server.capture_signals():
        asyncio.run(open_and_close())
        server.handle_exit(signal.SIGTERM, None)
    assert not uvicorn.is_ending(is_program=lambda: False)


@pytest.mark.slow
def test_a_server_that_starts_later_is_wrapped_until_the_last_handle_closes(server, tmp_path):
    settings = {"durability": "os", "partitions": 8}
    first, last = (dynamokv.join(data_dir=tmp_path / it, **settings) for it in "ab")
    with first, last:
        assert "shutdown" not in vars(server)
        with server.capture_signals():
            until(lambda: "shutdown" in vars(server), "it is wrapped")
            first.close()
            assert "shutdown" in vars(server)
            last.close()
            assert "shutdown" not in vars(server)
