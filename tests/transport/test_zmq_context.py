"""A context starts, or says why not. It never ends the process."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest
import zmq

from dynamokv.errors import ResourceExhausted
from dynamokv.transport import zmq_context
from dynamokv.transport.zmq_context import bind, start_context
from tests.shortage import descriptors_left, nothing_left, threads_left

ROOT = Path(__file__).resolve().parents[2]

GREEDY = """
import os, resource, threading, zmq
from dynamokv.errors import ResourceExhausted
from dynamokv.transport import zmq_context

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
resource.setrlimit(resource.RLIMIT_NOFILE, (100, 100))

def be_greedy():
    while True:
        held = []
        try:
            while True:
                held.append(os.dup(0))
        except OSError:
            pass
        for descriptor in held:
            os.close(descriptor)

for _ in range(2):
    threading.Thread(target=be_greedy, daemon=True).start()
zmq_context._try_threads_and_memory = lambda: None  # thousands of attempts, rather than dozens
outcomes = {"started": 0, "refused": 0}
while min(outcomes.values()) < 20:
    try:
        started = zmq_context.start_context(10)
    except (ResourceExhausted, zmq.ZMQError):
        outcomes["refused"] += 1
        continue
    outcomes["started"] += 1
    try:
        with started.socket(zmq.ROUTER) as socket:
            zmq_context.bind(socket, "tcp://127.0.0.1:0")
    except (ResourceExhausted, zmq.ZMQError):
        pass
    started.term()
print("lives", flush=True)
os._exit(0)
"""


@pytest.mark.slow
def test_threads_that_take_every_descriptor_do_not_end_the_process() -> None:
    """libzmq aborts within a second of this when descriptors are only looked for beforehand."""
    command = [sys.executable, "-c", GREEDY]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=50)
    assert (run.returncode, run.stdout) == (0, "lives\n"), run.stderr


@pytest.mark.slow
def test_with_any_number_of_descriptors() -> None:
    outcomes = []
    for number in range(20):
        with nothing_left(), descriptors_left(number):
            try:
                start_context(10).term()
            except ResourceExhausted, zmq.ZMQError:
                outcomes.append(False)
            else:
                outcomes.append(True)
    assert outcomes == sorted(outcomes)
    assert {*outcomes} == {False, True}


@pytest.mark.parametrize("number", [0, 1])
def test_without_threads(monkeypatch: pytest.MonkeyPatch, number: int) -> None:
    threads_left(monkeypatch, number)
    with nothing_left(), pytest.raises(ResourceExhausted, match="cannot start a thread"):
        start_context(10)


def test_a_bind_that_has_no_descriptor() -> None:
    with start_context(10) as context, context.socket(zmq.ROUTER) as socket:
        with descriptors_left(5), pytest.raises(ResourceExhausted, match="too many open files"):
            bind(socket, "tcp://127.0.0.1:0")
        bind(socket, "tcp://127.0.0.1:0")


@pytest.mark.skipif(not hasattr(os, "SCHED_BATCH"), reason="needs Linux")
@pytest.mark.parametrize("is_allowed", [True, False])
def test_only_the_threads_of_zeromq_run_as_batch_jobs(monkeypatch, is_allowed):
    def refuse(*_):
        raise PermissionError

    if not zmq_context._may_batch():
        pytest.skip("this process may not choose a scheduling policy")
    if not is_allowed:
        monkeypatch.setattr(os, "sched_setscheduler", refuse)
    with zmq_context.start_context(8) as context:
        if is_allowed:
            assert context.get(zmq.THREAD_SCHED_POLICY) == os.SCHED_BATCH
        else:
            assert not zmq_context._may_batch()
    assert os.sched_getscheduler(0) == os.SCHED_OTHER
