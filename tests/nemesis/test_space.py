"""A bounded run fails if files outgrow the bound, or if nothing was evicted."""

from __future__ import annotations

from collections import Counter

import pytest

from dynamokv.storage.lsm.file_names import DAMAGED
from tests.nemesis.machines import Machine
from tests.nemesis.space import Space
from tests.nemesis.verdict import Verdict
from tests.waiting import until


@pytest.mark.parametrize(
    ("size_bytes", "evicted", "expected"),
    [(110, 1, "no findings"), (111, 1, "exceeded its bound"), (50, 0, "nothing was evicted")],
)
def test_the_peak_of_the_files_and_the_evictions_are_judged(
    tmp_path, size_bytes, evicted, expected
):
    spare, member = (Machine(name, "127.0.0.1", 0, tmp_path / name) for name in ("m1", "m2"))
    member.data_dir.mkdir(parents=True)
    (member.data_dir / f"table{DAMAGED}").write_bytes(bytes(1000))
    (member.data_dir / "table").write_bytes(bytes(size_bytes))
    verdict = Verdict(Counter(), [])
    with Space([spare, member], 100, lambda: 3.0) as space:
        until(lambda: space.peak[0], "the files were seen")
        (member.data_dir / "table").unlink()
        space.look()
    space.judge(evicted, verdict)
    assert expected in verdict.summary()
    assert f"the files of m2 took {size_bytes}% of the bound at 3.0 s" in verdict.summary()
