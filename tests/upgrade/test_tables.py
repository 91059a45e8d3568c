"""Tables with and without the heads of large values pass between releases."""

import subprocess
import sys

import pytest

from tests.documents import ROOT
from tests.support.small_rings import small_environment
from tests.upgrade.test_previous_release import RELEASE_0_4, RELEASE_0_5

CHECK_AND_WRITE = """
import pathlib, random, sys
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions

def rows(turn):
    rng = random.Random(turn)
    return {b"%060d%d" % (at, turn): rng.randbytes(rng.choice((9, 5000))) for at in range(400)}

turn, options = int(sys.argv[2]), LSMOptions(merge_tables=2, cache_bytes=50_000)
engine = LSMEngine(pathlib.Path(sys.argv[1]), options, background=False)
expected = {key: value for before in range(turn) for key, value in rows(before).items()}
assert dict(engine.scan(b"", b"z")) == {key: engine.get(key) for key in expected} == expected
assert not engine.forgot and not any(it.verify() for it in engine.store.view.tables.values())
if hasattr(engine, "head"):
    assert all(engine.head(key) == value[:192] for key, value in expected.items())
engine.apply(list(rows(turn).items()), sync=True)
engine.write_stall.flush_early()
engine.write_stall.work_off()
engine.close()
"""


@pytest.mark.program
@pytest.mark.parametrize("old_source", [RELEASE_0_5, RELEASE_0_4], indirect=True)
def test_each_release_reads_verifies_and_merges_the_tables_of_the_other(old_source, tmp_path):
    has_heads = []
    for turn, source in enumerate((old_source, ROOT, ROOT, old_source, ROOT)):
        command = [sys.executable, "-c", CHECK_AND_WRITE, tmp_path, str(turn)]
        subprocess.run(command, cwd=source, env=small_environment(), check=True)
        has_heads.append({b"eheadsZ" in path.read_bytes() for path in tmp_path.glob("table-*")})
    assert has_heads[:4] == [{False}, {True}, {True}, {False}]
