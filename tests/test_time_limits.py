"""No test can hang the run: each way to do so ends at its limit, and shows where it stood."""

import pytest

from tests.documents import run_python

pytestmark = pytest.mark.slow

HANGS = """
import os, re, threading, pytest

pytestmark = pytest.mark.timeout(2)

def for_ever():
    threading.Event().wait()

def test_teardown_after_a_failure(request):
    request.addfinalizer(for_ever)
    assert False

def test_with_the_gil():
    re.match("(a*)*b", "a" * 100)

def test_beside_a_forked_child():
    os.fork()
    for_ever()

def test_at_the_exit():
    threading.Thread(target=for_ever).start()

def test_the_next():
    pass
"""


def run_pytest(folder, *arguments):
    (folder / "test_it.py").write_text(HANGS)
    plugins = ("-p", "pytest_timeout", "-p", "xdist.plugin", "-p", "tests.conftest")
    command = ("-m", "pytest", "--tb=no", *plugins, *arguments)
    return run_python(*command, cwd=folder, PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")


@pytest.mark.parametrize(
    ("test", "function"),
    [("teardown", "for_ever"), ("the_gil", "test_with_the_gil"), ("the_exit", "for_ever")],
)
def test_a_process_that_hangs_is_ended(tmp_path, test, function):
    run = run_pytest(tmp_path, "--timeout=5", "-k", test)
    assert run.returncode == 1
    assert f" in {function}\n" in run.stderr


def test_a_parallel_run_goes_on(tmp_path):
    run = run_pytest(tmp_path, "--timeout=60", "-n1", "-k", "forked or the_next")
    assert "1 failed, 1 passed" in run.stdout
