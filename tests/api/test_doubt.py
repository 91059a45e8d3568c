"""Real members with files: one loses acknowledged writes, while another has missed them."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv.cli import main
from tests.support.ports import free_addresses
from tests.waiting import until


def shorten_log(directory, _copy):
    log = max(directory.glob("wal-*"))
    data = log.read_bytes()
    log.write_bytes(data[: data.index(b"invoice")])


def put_copy_back(directory, copy):
    shutil.rmtree(directory)
    shutil.copytree(copy, directory)


@pytest.mark.parametrize("lose", [shorten_log, pytest.param(put_copy_back, marks=pytest.mark.slow)])
@pytest.mark.slow
def test_a_counter_does_not_go_back(tmp_path, caplog, capsys, lose):
    seeds = free_addresses(3)
    with ExitStack() as stack, ThreadPoolExecutor() as pool:

        def start(n):
            options = {"seeds": seeds, "data_dir": tmp_path / str(n), "expect_members": 3}
            return stack.enter_context(dynamokv.join(seeds[n], **options))

        a, b, c = pool.map(start, range(3))
        a.close()
        shutil.copytree(tmp_path / "0", tmp_path / "copy")
        a = start(0)
        marks = a._running().core.stale_disk.high_water
        until(lambda: sum(it.confirmed == it.told > 0 for it in [*marks.values()]) == 2, "they met")
        c.close()
        assert [a.atomic("numbers").incr("invoice") for _ in range(3)] == [1, 2, 3]
        a.close()
        b.close()
        lose(tmp_path / "0", tmp_path / "copy")

        a, c = pool.map(start, (0, 2))
        until(lambda: (a.status()["in_doubt"] or {}).get("waits_for") == [seeds[1]], "it waits")
        assert not a.status()["healthy"]
        assert seeds[1] in a.status()["not_ready_because"]
        assert "in doubt" in caplog.text
        until(lambda: f"{seeds[0]} is in doubt" in c.status()["degraded_because"], "c knows it")
        main(["status", seeds[2]])
        assert "up, in doubt" in capsys.readouterr().out
        for member in (a, c):
            with pytest.raises((dynamokv.Unavailable, dynamokv.Indeterminate)):
                member.atomic("numbers").incr("invoice", timeout=0.3)

        start(1)
        until(lambda: a.status()["ready"], "it has caught up")
        assert a.atomic("numbers").incr("invoice") == 4
