"""``drain`` hands over before a host stops, which serves until then."""

import json
import subprocess
import sys

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.runtime.shutdown.drain_request import DRAIN, DrainRequest
from tests.support.ports import free_addresses
from tests.waiting import until


@pytest.fixture
def other(tmp_path):
    with dynamokv.join(data_dir=tmp_path / "other", durability="os") as kv:
        yield kv


@pytest.fixture
def url(other, tmp_path):
    [address] = free_addresses(1)
    return f"dynamokv://{tmp_path}/host?address={address}&seeds={other.address}&durability=os"


def drain(url):
    command = [sys.executable, "-m", "dynamokv", "drain", "--json", url]
    return json.loads(subprocess.check_output(command, timeout=60))["result"]


@pytest.mark.slow
def test_the_host_serves_after_it_has_left_also_by_a_new_worker(other, url):
    url += "&leave_on_exit=on"
    with dynamokv.join(url) as worker:
        worker["before"] = 1
        assert [drain(url), drain(url)] == ["left", "not_needed"]
        worker["after"] = 2
        assert (main(["status", url]), main(["status", "--check", url])) == (0, 1)
    with dynamokv.join(url) as recycled:
        assert (recycled["before"], recycled["after"]) == (1, 2)
        assert list(other.status()["members"]) == [other.node_id]


@pytest.mark.slow
def test_one_of_two_hosts_steps_aside(other, url):
    with dynamokv.join(url, server="manual") as worker:
        assert drain(url) == "stepped_aside"
        worker["key"] = 1
    other["key"] += 1
    assert other["key"] == 2


@pytest.mark.slow
def test_it_stays_aside_when_its_worker_is_recycled(other, url, caplog):
    """The new worker made it an owner again, so the other host failed when this one stopped."""
    caplog.set_level("INFO", "dynamokv.ring")
    with dynamokv.join(url, server="manual"):
        drain(url)
    caplog.clear()
    with dynamokv.join(url, server="manual") as recycled:
        until(lambda: "has stepped aside" in caplog.text, "it says so again")
        recycled["key"] = 1
    other["key"] += 1
    assert other["key"] == 2


@pytest.mark.slow
def test_a_host_that_does_not_stop_returns_to_the_ring(other, url):
    with dynamokv.join(f"{url}&leave_on_exit=on&grace_period=1&server=manual") as worker:
        worker["key"] = 1
        known = set(other.status()["members"])
        drain(url)
        until(lambda: other.status()["members"].keys() - known, "it joins again", 30)
        assert worker.get("key", timeout=30) == 1


@pytest.mark.slow
def test_it_waits_for_no_application_that_has_crashed(url, capsys):
    """It waited ten seconds for a new worker, and so did systemd's restart."""
    crash = "import dynamokv, os, sys; kv = dynamokv.join(sys.argv[1]); os._exit(0)"
    subprocess.run([sys.executable, "-c", crash, url], check=True, timeout=60)
    assert main(["drain", url]) == 1
    assert "nothing is handed over" in capsys.readouterr().err


@pytest.mark.slow
def test_it_waits_for_the_next_worker_of_an_application_that_lives(url, capsys):
    dynamokv.join(url).close()
    assert main(["drain", f"{url}&timeout=0.2"]) == 1
    assert "within 0.2 s" in capsys.readouterr().err


@pytest.mark.slow
def test_a_member_that_is_not_shared_leaves_serves_and_returns(other, tmp_path):
    """``drain`` found no socket, and failed after ten seconds."""
    settings = {"seeds": [other.address], "leave_on_exit": True, "grace_period": 1.5}
    with dynamokv.join(data_dir=tmp_path / "host", durability="os", **settings) as kv:
        old = kv.node_id
        assert drain(f"{tmp_path}/host") == "left"
        kv["key"] = 1
        until(lambda: kv.node_id != old, "it joins again", 30)
        assert set(kv.status()["members"]) == {other.node_id, kv.node_id}
        assert kv.get("key", timeout=30) == 1


@pytest.mark.slow
def test_a_member_that_is_not_shared_steps_aside(other, tmp_path):
    settings = {"seeds": [other.address], "server": "manual", "durability": "os"}
    with dynamokv.join(data_dir=tmp_path / "host", **settings) as kv:
        assert drain(f"{tmp_path}/host") == "stepped_aside"
        kv["key"] = 1
    other["key"] += 1
    assert other["key"] == 2


def test_the_request_of_a_command_that_was_killed_drains_no_member(tmp_path):
    (tmp_path / DRAIN).write_text("?")
    assert not DrainRequest(tmp_path).acknowledge()


@pytest.mark.parametrize("ring", ["", "127.0.0.1:7401", "dynamokv://127.0.0.1:7401"])
def test_it_needs_the_member_of_this_host(ring, capsys):
    assert main(["drain", ring]) == 2
    assert "URL" in capsys.readouterr().err
