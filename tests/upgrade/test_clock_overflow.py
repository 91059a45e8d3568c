"""A directory in which 0.5.0 has stored a clock ceiling of more than 64 bits."""

import pytest

import dynamokv

RUIN = """
import contextlib, datetime, sys, dynamokv, time_machine
with dynamokv.join(data_dir="data") as kv:
    kv.put("user", "Ada")
    kv.atomic("numbers").incr("visits")
    with time_machine.travel(datetime.datetime(9999, 1, 1)):
        for bucket in kv, kv.atomic("numbers"):
            with contextlib.suppress(dynamokv.DynamoKVError):
                bucket.put("late", 1, timeout=1)
        if sys.argv[1] == "closed then":
            kv.close()
dynamokv.join(data_dir="data")
"""


@pytest.mark.slow
@pytest.mark.parametrize("old", ["0.5.0"], indirect=True)
@pytest.mark.parametrize("end", ["closed then", "closed later"])
def test_it_opens_with_its_keys(old, tmp_path, end):
    assert "CorruptionError" in old.python("-c", RUIN, end, cwd=tmp_path).stderr
    for visits in 2, 3:
        with dynamokv.join(data_dir=tmp_path / "data") as kv:
            assert kv.get("user") == "Ada"
            assert kv.atomic("numbers").incr("visits") == visits
            for bucket in kv, kv.atomic("numbers"):
                bucket.put("late", visits)
                assert bucket.get("late") == visits
