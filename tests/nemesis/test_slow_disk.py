"""The nemesis's disks really hang, and calls beside one are judged."""

from __future__ import annotations

from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace

import pytest

from dynamokv.storage.files import RealAppendFile
from tests.nemesis import slow_disk
from tests.nemesis.availability import judge_hangs
from tests.nemesis.durations import Period
from tests.nemesis.test_checkers import REFUSED, call
from tests.nemesis.verdict import Verdict
from tests.waiting import until

HANG = Period(100, 120, "hanging disk")


def test_a_write_waits_until_the_hang_ends(tmp_path, monkeypatch):
    naps = set()
    monkeypatch.setattr(slow_disk, "pass_time", naps.add)
    slow_disk.obey(tmp_path, monkeypatch.setattr)
    with closing(RealAppendFile(tmp_path / "log")) as file, ThreadPoolExecutor() as threads:
        with slow_disk.slowed(tmp_path):
            append = threads.submit(file.append, b"row")
            until(lambda: naps, "the write waits")
            assert file.size() == 0
        append.result()
        assert file.size() == 3


@pytest.mark.parametrize(
    ("begin", "faults", "is_finding"),
    [(106, [HANG], True), (104.5, [HANG], False), (106, [HANG, Period(105, 120, "kill")], False)],
)
def test_one_hanging_disk_may_fail_no_call_after_five_seconds(begin, faults, is_finding):
    failed = replace(call(begin, begin + 1, "write", "v", REFUSED), workload="quorum keys")
    verdict = Verdict(Counter(), [])
    judge_hangs([failed], faults, [], verdict)
    assert verdict.passed is not is_finding
