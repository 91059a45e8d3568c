"""Logging handlers and callback threads have the application's signal mask."""

import pytest

from tests.documents import run_python

pytestmark = pytest.mark.slow

PRELUDE = """
import logging, multiprocessing, os, signal, subprocess, sys, threading
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from dynamokv.util.logs import get_logger
from dynamokv.util.threads import CallbackThread, OwnThread

ASK = signal.pthread_sigmask, signal.SIG_BLOCK, ()
signal.pthread_sigmask(signal.SIG_SETMASK, {signal.SIGUSR2})

def mask():
    return signal.pthread_sigmask(signal.SIG_BLOCK, ())

def in_handler(job):
    class Handler(logging.Handler):
        def emit(self, record):
            results.append(job())

    results, log = [], get_logger("dynamokv.test")
    log.handlers = [Handler()]
    log.warning("a record")
    return results[0]

def on_own_thread(job, kind=lambda run: OwnThread("test", run)):
    outcome = Future()
    def run():
        try:
            outcome.set_result(job())
        except BaseException as error:
            outcome.set_exception(error)
    kind(run).start()
    return outcome.result()

def in_pool(pool):
    with pool:
        return pool.submit(*ASK).result()

def in_process(method):
    return in_pool(ProcessPoolExecutor(1, multiprocessing.get_context(method)))

def in_program():
    code = "import signal; print(*map(int, signal.pthread_sigmask(signal.SIG_BLOCK, ())))"
    return {*map(int, subprocess.check_output([sys.executable, "-c", code]).split())}
"""


def run(program, folder):
    ended = run_python("-W", "ignore", "-c", PRELUDE + program, cwd=folder)
    assert ended.returncode == 0, ended.stderr


@pytest.mark.parametrize(
    "start",
    ["in_pool(ThreadPoolExecutor())", "in_program()", "in_process('fork')", "in_process('spawn')"],
)
def test_the_mask_is_neither_inherited_nor_lost(tmp_path, start):
    """A logging handler started a thread of a pool, whose later programs ignored SIGTERM."""
    program = f"""
theirs, ours = on_own_thread(lambda: on_own_thread(lambda: (in_handler(lambda: {start}), mask())))
assert theirs == {{signal.SIGUSR2}}, theirs
assert signal.SIGHUP in ours
"""
    run(program, tmp_path)


def test_a_callback_thread_starts_without_the_mask(tmp_path):
    program = """
theirs = on_own_thread(lambda: on_own_thread(mask, lambda run: CallbackThread(target=run)))
assert theirs == {signal.SIGUSR2}, theirs
"""
    run(program, tmp_path)


def test_a_logging_handler_does_not_let_a_pending_signal_in(tmp_path):
    program = """
def start_later():
    began.set()
    asked.wait()
    in_handler(in_program)

began, asked = threading.Event(), threading.Event()
(thread := OwnThread("test", start_later)).start()
began.wait()
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
os.kill(os.getpid(), signal.SIGTERM)
asked.set()
thread.join()
assert signal.sigwait({signal.SIGTERM}) == signal.SIGTERM
"""
    run(program, tmp_path)
