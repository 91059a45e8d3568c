"""Earlier tables are read, verified and merged, and the previous release reads ours."""

from tests.upgrade.cases import releases
from tests.upgrade.releases import PREVIOUS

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


def take_turns(turns, folder):
    """Whether the tables have the heads of large values, after each turn."""
    has_heads = []
    for turn, release in enumerate(turns):
        done = release.python("-c", CHECK_AND_WRITE, folder, str(turn))
        assert done.returncode == 0, done.stderr
        has_heads.append({b"eheadsZ" in path.read_bytes() for path in folder.glob("table-*")})
    return has_heads


@releases(["0.4.0", "0.5.0"], always=["0.5.0"])
def test_tables_without_heads_get_them_in_a_merge(old, new, tmp_path):
    assert take_turns([old, new, new], tmp_path) == [{False}, {True}, {True}]


@releases([PREVIOUS], always=[PREVIOUS])
def test_the_previous_release_and_this_one_take_turns(old, new, tmp_path):
    assert take_turns([old, new, new, old, new], tmp_path) == [{True}] * 5
