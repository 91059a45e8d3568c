"""Real members with files, which lose acknowledged writes."""

import os
import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.rocksdb import RocksDBEngine
from tests.advice.following import command_in, refusal, said
from tests.storage.lsm.sstable.tables import flip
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


class OwnEngine(LSMEngine):
    """An engine that the command ``abandon`` does not know."""


def killed(tmp_path, engine):
    """The directory of an only member as after a kill, and its log."""
    if engine == "rocksdb":
        pytest.importorskip("rocksdict")
    with dynamokv.join(data_dir=tmp_path / "running", engine=engine, partitions=4) as kv:
        for balance in "has 100", "has nothing":
            kv.atomic("accounts")["ada"] = balance
        kv.put("later", 1)
        copy = shutil.copytree(tmp_path / "running", tmp_path / "killed")
    [log] = [it for it in copy.iterdir() if b"has nothing" in it.read_bytes()]
    return copy, log


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["lsm", "rocksdb", OwnEngine])
def test_the_only_member_serves_nothing_until_the_loss_of_its_log_is_accepted(
    tmp_path, capsys, engine
):
    """It served the value from before the damaged record, and was healthy."""
    directory, log = killed(tmp_path, engine)
    log.write_bytes(log.read_bytes().replace(b"has nothing", b"has nothinG"))
    with dynamokv.join(data_dir=directory, engine=engine, partitions=4, request_timeout=0.2) as kv:
        errors = [
            refusal(kv.atomic("accounts").get, "ada"),
            refusal(kv.atomic("accounts").put, "ada", "has 5"),
            refusal(kv.get, "later", consistency="ONE"),
            refusal(kv.put, "later", 2),
            refusal(lambda: [*kv.keys()]),
        ]
        status = kv.status()
    assert not status["healthy"]
    advice = command_in(status["not_ready_because"])
    assert [command_in(it) for it in errors] == [advice] * len(errors)
    command = [str(directory) if it == "DIRECTORY" else it for it in advice]
    if engine is OwnEngine:
        assert main(command) == 2
        command += [said(capsys.readouterr().err, r"--\w+"), f"{__name__}.OwnEngine"]
    assert main(command) == 0
    with dynamokv.join(data_dir=directory, engine=engine, partitions=4) as kv:
        assert kv.status()["healthy"]
        assert kv.atomic("accounts")["ada"] == "has 100"


@pytest.mark.slow
@pytest.mark.parametrize("engine", ["lsm", "rocksdb"])
def test_a_torn_tail_of_the_only_log_needs_no_operator(tmp_path, engine):
    directory, log = killed(tmp_path, engine)
    records = log.read_bytes()
    log.write_bytes(records + records[:20])
    with dynamokv.join(data_dir=directory, engine=engine, partitions=4) as kv:
        assert kv.status()["healthy"]
        assert kv.atomic("accounts")["ada"] == "has nothing"


@pytest.mark.slow
def test_a_member_is_not_healthy_if_rocksdb_fails_its_reads(tmp_path):
    pytest.importorskip("rocksdict")
    with dynamokv.join(data_dir=tmp_path, engine="rocksdb", partitions=4) as kv:
        kv.batch_put({f"{number}": os.urandom(1000) for number in range(200)})
        address = kv.address
    table = max(tmp_path.glob("*.sst"), key=lambda path: path.stat().st_size)
    flip(table, 50_000 * 8)
    # A compaction would meet the damage too, and then all writes would fail.
    engine = partial(RocksDBEngine, tune=lambda it: it.set_disable_auto_compactions(True))
    with dynamokv.join(address, data_dir=tmp_path, engine=engine, partitions=4) as kv:
        refusal(lambda: [kv.get(f"{number}", timeout=0.2) for number in range(200)])
        assert not kv.status()["healthy"]
