"""Children that are forked by Python, and by C code that runs none of Python's hooks."""

import pytest

from tests.documents import run_python

BEGIN = """
import ctypes, os, sys, traceback
from dynamokv.util import forks

def in_a_child(life):
    pid = {fork}()
    if pid == 0:
        try:
            life()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
"""

STORY = """
parent, done = forks.origin(), []
own = forks.PerProcess(list)
own.get().append("of the parent")
forks.in_child(lambda: done.append("first"))
forks.in_child(lambda: done.append(forks.origin()))

def life():
    assert parent.is_inherited
    assert own.get() == [] and own.get() is own.get()
    here = forks.origin()
    assert parent.is_known_inherited and not here.is_inherited and not here.is_known_inherited
    assert done == ["first", here]
    in_a_child(lambda: print(here.is_inherited, own.pop(), len(done), flush=True))

in_a_child(life)
print(parent is forks.origin(), parent.is_inherited, done, own.pop(), own.pop())
"""

FAILURE = """
sys.unraisablehook = lambda found: print(found.exc_type.__name__, flush=True)
forks.before_fork(lambda: print("before", flush=True))
forks.in_child(lambda: 1 / 0)
forks.in_child(lambda: print("second", flush=True))
in_a_child(forks.origin)
"""


@pytest.mark.slow
@pytest.mark.parametrize("fork", ["os.fork", "ctypes.PyDLL(None).fork"])
def test_each_child_runs_the_actions_once_and_has_its_own_objects(fork, tmp_path):
    run = run_python("-c", BEGIN.format(fork=fork) + STORY, cwd=tmp_path)
    assert not run.stderr
    assert run.stdout.splitlines() == ["True None 4", "True False [] ['of the parent'] None"]


@pytest.mark.slow
def test_an_action_that_fails_is_reported_and_stops_no_other(tmp_path):
    run = run_python("-c", BEGIN.format(fork="os.fork") + FAILURE, cwd=tmp_path)
    assert run.stdout.split() == ["before", "second", "ZeroDivisionError"]
