"""The results and errors that release 0.8.0 has pickled still load, wherever their classes are now.

Applications keep such pickles in their caches and task queues.
"""

import pickle
import subprocess
import sys
from base64 import b64decode

import pytest

import dynamokv
from tests.documents import ROOT
from tests.upgrade import pickled

LINES = (ROOT / "tests/golden/pickles-0.8.0.txt").read_text().splitlines()
PICKLES = {name: b64decode(text) for name, text in map(str.split, LINES)}


def load(name):
    return pickle.loads(PICKLES[name])  # noqa: S301


def test_each_loads_as_the_class_that_the_same_call_gives_today():
    with dynamokv.join() as kv:
        today = dict([*pickled.of_ordinary_keys(kv), *pickled.of_atomic_keys(kv)])
        today.update(pickled.of_backups(kv))
    assert not today["batch"].ok
    assert today.keys() == PICKLES.keys()
    for name, result in today.items():
        assert type(load(name)) is type(pickle.loads(pickle.dumps(result))), name  # noqa: S301


def test_entries_still_resolve_their_siblings():
    assert [load(it).value for it in ("entry", "item", "set")] == ["v", "v", {"v"}]
    assert sorted(load("union").value) == [1, 2]
    with pytest.raises(dynamokv.SiblingsError, match="keep_all"):
        _ = load("keep_all").value


@pytest.mark.slow
@pytest.mark.parametrize("name", ["entry", "message", "matches", "moved"])
def test_a_process_that_has_imported_nothing_loads_one(name):
    program = "import pickle, sys; pickle.load(sys.stdin.buffer)"
    subprocess.run([sys.executable, "-c", program], input=PICKLES[name], cwd=ROOT, check=True)
