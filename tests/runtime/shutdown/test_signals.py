"""A program's signals do the same with a member as without, and only its end makes that leave."""

import asyncio
import signal
import subprocess
import sys

import pytest

import dynamokv
from dynamokv.runtime.servers import celery, detection
from tests.support.half_joins import await_alone
from tests.support.small_rings import small_environment

PROGRAM = """
import asyncio, os, signal, sys
from signal import SIGINT, SIGTERM, raise_signal

def join(name="join"):
    if not sys.argv[1:]:
        return asyncio.sleep(0) if name == "join_async" else None
    import dynamokv
    settings = dict(seeds=sys.argv[1:2], data_dir=sys.argv[2], durability="os", leave_on_exit=True)
    return getattr(dynamokv, name)(**settings)

def die(number, _):
    print("cleans up")
    signal.signal(number, signal.SIG_DFL)
    os.kill(os.getpid(), number)

async def serve():
    import uvicorn
    kv = await join("join_async")
    async def stop():
        asyncio.get_running_loop().call_later(0.2, raise_signal, SIGTERM)
    config = uvicorn.Config(print, port=0, lifespan="off", ws="none", callback_notify=stop)
    await uvicorn.Server(config).serve()

{}
print("runs on")
"""

ENDS = {
    "default": ("join(); raise_signal(SIGTERM)", False),
    "raised again": ("signal.signal(SIGTERM, die); join(); raise_signal(SIGTERM)", False),
    "exit": ("join(); signal.signal(SIGTERM, lambda *_: sys.exit(3)); raise_signal(SIGTERM)", True),
    "uvicorn with an open handle": ("asyncio.run(serve())", True),
}


@pytest.mark.slow
@pytest.mark.parametrize(("lines", "leaves"), ENDS.values(), ids=ENDS)
def test_a_program_ends_as_it_does_without_a_member(lines, leaves, tmp_path):
    """It ran on during the hand-over, although it had released its locks and killed itself."""

    def run(*arguments):
        command = [sys.executable, "-uc", PROGRAM.format(lines), *arguments]
        ended = subprocess.run(
            command, env=small_environment(), stdout=subprocess.PIPE, timeout=90, check=False
        )
        assert ended.returncode in (3, -signal.SIGTERM)
        return ended.returncode, ended.stdout

    with dynamokv.join(data_dir=tmp_path / "first", durability="os") as first:
        assert run(first.address, tmp_path / "second") == run()
        if leaves:
            await_alone(first)
        assert len(first.status()["members"]) == 2 - leaves


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_that_the_program_handles_is_no_stop(number, tmp_path):
    """The member left at a Ctrl-C that only cancelled a job."""

    async def survive():
        handled = asyncio.Event()
        for it in signal.SIGTERM, signal.SIGINT:
            asyncio.get_running_loop().add_signal_handler(it, handled.set)
        signal.raise_signal(number)
        await handled.wait()
        assert not detection.is_ending()

    with dynamokv.join(data_dir=tmp_path, durability="os", leave_on_exit=True):
        asyncio.run(survive())


def test_a_warm_shutdown_of_celery_is_a_stop(monkeypatch):
    signals = pytest.importorskip("celery.signals")
    monkeypatch.setattr(celery, "_ending_pid", None)
    celery.watch()
    assert not detection.is_ending()
    signals.worker_shutting_down.send(sender="worker", sig="SIGTERM", how="Warm", exitcode=0)
    assert detection.is_ending()
