"""The command ``feed``, and the feeds in ``status``."""

import errno
import io
import json
import pickle
import shlex
import signal
from contextlib import closing, redirect_stdout
from datetime import date

import pytest

import dynamokv
from dynamokv.cli import feeds, status_feeds
from dynamokv.cli.commands import main
from dynamokv.contrib import feed_backlogs
from dynamokv.testing import Ring
from tests import waiting
from tests.advice.following import said
from tests.api.feeds.following import drained
from tests.cli.commands import start

pytestmark = [pytest.mark.usefixtures("without_settings"), pytest.mark.slow]

FEED = "search --bucket orders"
DRAIN = f"feed follow {FEED} --until-empty"


@pytest.fixture
def kv():
    with dynamokv.join(partitions=4, durability="os") as kv:
        yield kv


@pytest.fixture
def orders(kv):
    kv.atomic("orders").create_feed("search", max_backlog=2**16)
    return kv.atomic("orders")


@pytest.fixture
def run(kv, capsys):
    def run(line, status=0):
        command, *words = shlex.split(line)
        code, output = main([command, kv.address, *words]), capsys.readouterr()
        assert code == status, output
        return output

    return run


def lines_in(output):
    return [*map(json.loads, output.out.splitlines())]


def test_a_feed_is_created_listed_followed_and_dropped(kv, run):
    orders = kv.atomic("orders")
    orders["a"] = None
    assert "is ready" in run(f"feed create {FEED} --existing --queues 1 --max-backlog 1MiB").out
    orders["a"] = 2
    del orders["a"]
    assert "orders  search  ready  3 " in run("feed").out
    [listed] = json.loads(run("feed list --bucket orders --json").out)
    assert (listed["queues"], listed["max_backlog"]) == (1, 2**20)
    changes = lines_in(run(f"{DRAIN} --feed-id {listed['id']}"))
    versions = [it.pop("version") for it in changes]
    assert versions == sorted({*versions})
    usual = {"key": "a", "inserted": False, "deleted": False, "is_copy": False}
    assert changes == [
        usual | {"new": None, "inserted": True, "is_copy": True},
        usual | {"old": None, "new": 2},
        usual | {"old": 2, "deleted": True},
    ]
    assert run(DRAIN).out == ""
    for existed in (True, False):
        assert json.loads(run(f"feed drop {FEED} --json").out) == {"dropped": existed}
    assert run("feed").out == "there is no feed\n"


def test_keys_and_values_have_the_form_of_an_export(kv, orders, run):
    orders.put(b"\xff", {"day": date(2027, 1, 9), "note": "\x9b\n", "pair": (1, b"")}, ttl=600)
    orders.ordered("ada").put("item", {"$bytes": 1})
    orders.incr("count")
    with dynamokv.connect([kv.address], serializer=pickle) as other:
        other.atomic("orders").put("pickled", 1)
    exported = [
        [it.get("partition_key"), it.get("key", it.get("sort_key")), it["value"], "expires" in it]
        for it in lines_in(run("export - --bucket orders"))
    ]
    output = run(DRAIN)
    printed = [
        [it.get("partition_key"), it["key"], it["new"], "expires" in it] for it in lines_in(output)
    ]
    assert len(printed) == 4
    assert sorted(printed, key=str) == sorted(exported, key=str)
    assert output.out.isascii()


def test_a_batch_that_is_not_flushed_comes_again(orders, run, tmp_path):
    class FullDisk(io.StringIO):
        def flush(self):
            raise OSError(errno.ENOSPC, "no space")

    orders["a"] = 1
    with redirect_stdout(FullDisk()):
        assert "no space" in run(DRAIN, status=1).err
    with (tmp_path / "changes").open("w") as file, redirect_stdout(file):
        run(DRAIN)
    assert json.loads((tmp_path / "changes").read_text())["new"] == 1
    assert drained(orders) == []


def test_a_batch_whose_file_is_not_synced_comes_again(orders, run, tmp_path, monkeypatch):
    def fail(_descriptor):
        raise OSError(errno.EIO, "the disk has failed")

    orders["a"] = 1
    with (tmp_path / "changes").open("w") as file, redirect_stdout(file):
        monkeypatch.setattr(feeds, "sync_data", fail)
        assert "the disk has failed" in run(DRAIN, status=1).err
        monkeypatch.undo()
    assert [it["new"] for it in lines_in(run(DRAIN))] == [1]


def test_until_empty_waits_for_the_queues_of_a_silent_follower(orders, run, monkeypatch):
    monkeypatch.setattr(feeds, "IDLE_SECONDS", 0.1)
    orders.batch_put({str(it): it for it in range(20)})
    with orders.changes("search", lease=1) as silent:
        assert silent.get(0)
        assert {it["new"] for it in lines_in(run(DRAIN))} == {*range(20)}


@pytest.mark.parametrize(("end", "status"), [("Ctrl-C", 0), ("closed pipe", 1)])
def test_changes_are_printed_at_once_until_the_command_is_ended(kv, orders, tmp_path, end, status):
    with start(tmp_path, "feed", kv.address, "follow", *FEED.split()) as process:
        try:
            for value in range(2):
                orders["a"] = value
                while json.loads(process.stdout.readline())["new"] != value:
                    pass
            if end == "Ctrl-C":
                process.send_signal(signal.SIGINT)
            else:
                process.stdout.close()
            assert process.wait(waiting.SECONDS) == status
            assert process.stderr.read() == ""
        finally:
            process.kill()
    assert orders.feeds()[0].followers == 0


def test_an_outage_is_reported_once_and_status_does_not_hide_it(capsys, monkeypatch):
    with Ring(3) as ring:
        orders = ring[0].atomic("orders")
        orders.create_feed("search")
        with (
            orders.changes("search") as follower,
            closing(feeds._batches(orders, follower, until_empty=False)) as batches,
        ):
            ring.partition([0])
            ring.advance(5)
            found, [notice] = status_feeds.read_feeds(ring[0])
            assert (found, "are unknown" in notice) == (None, True)
            ring[1].atomic("orders").put("a", 1)
            pauses = iter([lambda: None, ring.heal])
            monkeypatch.setattr(feeds.time, "sleep", lambda it: it and next(pauses, ring.heal)())
            assert [it.new for it in next(batches)] == [1]
    lost, back = capsys.readouterr().err.splitlines()
    assert "still trying" in lost
    assert back == "dynamokv: the feed can be read again"


def drop_as_told(run, message):
    run("feed " + said(message, r"`python -m dynamokv feed RING ([^`]+)`"))


def test_status_warns_of_a_backlog_until_the_named_command_drops_it(orders, run, monkeypatch):
    orders["a"] = 1
    text = run("status").out
    assert "orders  search  ready  1 " in text
    assert "behind" not in text
    assert "indexes" not in text
    with monkeypatch.context() as patch:
        patch.setattr(feed_backlogs, "WARNING_AGE_SECONDS", 0.001)
        assert " behind, at " in run("status").out
    orders["b"] = "x" * 20_000
    [feed] = json.loads(run("status --json").out)["feeds"]
    assert (feed["changes"], feed["size_bytes"] > 20_000, feed["age"] > 0) == (2, True, True)
    drop_as_told(run, run("status").out)
    assert "search" not in run("status").out


def test_a_lost_feed_is_followed_again_after_the_named_commands(orders, run):
    for number in range(12):
        orders[str(number)] = "x" * 8000
    assert "create --existing" in run(DRAIN, status=4).err
    assert "is lost" in run(f"feed create {FEED}", status=4).out
    drop_as_told(run, run("status").out)
    option = said(run(f"feed create {FEED} --existing").out, r"--feed-id \d+")
    assert option in run(DRAIN, status=4).err
    assert len(lines_in(run(f"{DRAIN} {option}"))) == 12
    assert "is lost" not in run("status").out


def test_ordinary_keys_are_named_as_left_out(kv, run):
    kv.bucket("orders").put("a", 1)
    assert "a feed covers only atomic ones" in run(f"feed create {FEED}").err


def test_wrong_arguments_are_refused(run):
    for words, reason in [
        ("tail", "list, create, follow or drop"),
        ("list search", "takes no NAME"),
        ("follow search", "name the feed and its bucket"),
        (f"drop {FEED} --queues 0", "--queues belongs to create"),
        (f"create {FEED} --queues 0", "from 1 to 16"),
        (f"create {FEED} --max-backlog much", "64MiB"),
        (f"follow {FEED}", "and not 'search'"),
    ]:
        assert reason in run(f"feed {words}", status=2).err
