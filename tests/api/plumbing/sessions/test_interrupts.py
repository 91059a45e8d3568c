"""Ctrl-C: a call ends at once, its handle goes on, and a process ends when it should."""

from __future__ import annotations

import asyncio
import itertools
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from datetime import UTC, date, datetime
from decimal import Decimal
from pathlib import Path
from uuid import UUID

import pytest

import dynamokv
from dynamokv.api.serializers.values import CBOR, decode_value, encode_value
from dynamokv.runtime.threads import event_loop
from dynamokv.storage.lsm.engine import LSMEngine
from tests.waiting import until

ROOT = Path(__file__).resolve().parents[4]


def interrupt() -> None:
    os.kill(os.getpid(), signal.SIGINT)


def call_until_interrupted(call: Callable[[], object], seconds: float) -> None:
    """Repeat a call until a Ctrl-C, which comes after ``seconds``, ends it.

    Python drops an exception that is raised in a ``__del__`` method, or in a callback of a weak
    reference or of the garbage collector. If the Ctrl-C arrives there, it is sent again. If
    anything else swallows it, this function returns.
    """
    dropped, hook = [], sys.unraisablehook
    deadline = time.monotonic() + 20.0
    try:
        sys.unraisablehook = dropped.append
        threading.Timer(seconds, interrupt).start()
        while time.monotonic() < deadline:
            call()
            if dropped:
                assert dropped.pop().exc_type is KeyboardInterrupt
                threading.Timer(seconds, interrupt).start()
    finally:
        sys.unraisablehook = hook


@pytest.mark.slow
def test_a_handle_survives_interrupts_at_any_moment() -> None:
    with dynamokv.join(durability="os") as kv:
        for turn in range(30):
            with pytest.raises(KeyboardInterrupt):
                call_until_interrupted(lambda: (kv.put("k", 1), kv.get("k")), 0.002 * turn)
        assert kv.put("k", "after").acks == 1
        assert kv.get("k") == "after"
        until(lambda: kv.metrics()["in_flight"] == 0, "nothing is left over")


def test_a_call_to_a_loop_that_is_held_can_be_interrupted() -> None:
    held, go = threading.Event(), threading.Event()

    def hold() -> None:
        held.set()
        go.wait(20.0)

    with dynamokv.join(durability="os") as kv:
        kv._thread.post(hold)
        held.wait(20.0)
        with pytest.raises(KeyboardInterrupt):
            call_until_interrupted(lambda: kv.put("k", 1), 0.05)
        go.set()
        assert kv.get("k") in (1, None)
        until(lambda: kv.metrics()["in_flight"] == 0, "nothing is left over")
        kv.put("k", 2)
        assert kv.get("k") == 2


@pytest.mark.slow
def test_a_batch_can_be_interrupted() -> None:
    with dynamokv.join(durability="os") as kv:
        items = {f"k{number}": number for number in range(5000)}
        for turn in range(5):
            with pytest.raises(KeyboardInterrupt):
                call_until_interrupted(lambda: kv.batch_put(items), 0.01 * turn)
        assert kv.batch_put(items).ok
        assert kv.batch_get(items) == items


def interrupt_at_call(number, call):
    """Whether ``call`` reached the Python function with this number, where Ctrl-C then arrives."""
    calls = itertools.count()

    def interrupt_there(_frame, event, _argument):
        if event == "call" and next(calls) == number:
            raise KeyboardInterrupt

    try:
        sys.setprofile(interrupt_there)
        call()
    except KeyboardInterrupt:
        return True
    finally:
        sys.setprofile(None)
    assert next(calls) <= number, "the interrupt was swallowed"
    return False


def test_an_interrupt_is_raised_at_any_moment_of_encoding_and_decoding_a_value() -> None:
    """cbor2 swallowed it while it encoded a list, and wrapped it while it decoded a UUID."""
    value = [[1], (2,), {3}, datetime.now(UTC), date.max, Decimal("1.5"), {"id": UUID(int=4)}]
    stored = encode_value(value, CBOR)
    assert decode_value(stored, CBOR) == value
    for call in (lambda: encode_value(value, CBOR), lambda: decode_value(stored, CBOR)):
        moments = sum(interrupt_at_call(number, call) for number in range(100))
        assert 3 < moments < 100


def test_an_interrupt_leaves_no_half_of_an_event_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    """asyncio printed a warning and an ``AttributeError`` when it collected such a loop."""
    make, made, interrupted = event_loop.new_event_loop, [], threading.Event()

    def interrupted_meanwhile() -> asyncio.AbstractEventLoop:
        signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
        interrupted.wait(2.0)
        made.append(make())
        return made[0]

    monkeypatch.setattr(event_loop, "new_event_loop", interrupted_meanwhile)
    with pytest.raises(KeyboardInterrupt):
        dynamokv.connect(["127.0.0.1:1"])
    interrupted.set()
    until(lambda: made and made[0].is_closed(), "the loop is made whole, and closed")


SCRIPTS = {
    "waiting for a ring": """
import dynamokv, sys
print("begun", flush=True)
dynamokv.join(seeds=["127.0.0.1:1"], data_dir=sys.argv[1])
""",
    "waiting for a member": """
import dynamokv
print("begun", flush=True)
dynamokv.connect(["127.0.0.1:1"])
""",
    "serving": """
import dynamokv, sys, threading
with dynamokv.join(data_dir=sys.argv[1]) as kv:
    kv.put("k", 1)
    print("begun", flush=True)
    threading.Event().wait()
""",
    "serving on asyncio": """
import asyncio, dynamokv, sys
async def main():
    async with dynamokv.AsyncNode(data_dir=sys.argv[1]) as kv:
        await kv.put("k", 1)
        print("begun", flush=True)
        await asyncio.get_running_loop().create_future()
asyncio.run(main())
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("name", SCRIPTS)
def test_an_interrupted_process_ends(name: str, tmp_path: Path) -> None:
    """With one ``KeyboardInterrupt``, and no word of ours beside it."""
    command = [sys.executable, "-X", "dev", "-c", SCRIPTS[name], str(tmp_path)]
    with subprocess.Popen(
        command, cwd=ROOT, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True
    ) as process:
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "begun\n"
            process.send_signal(signal.SIGINT)
            _, said = process.communicate(timeout=20.0)
        finally:
            process.kill()
    assert process.returncode == -signal.SIGINT
    assert "KeyboardInterrupt" in said.splitlines()
    assert "Warning" not in said
    assert "never retrieved" not in said
    assert "was destroyed" not in said
    LSMEngine(tmp_path).close()  # it is not open
