"""Under ``leave_on_exit``, a member leaves when its application shuts down, and only then."""

from __future__ import annotations

import asyncio
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import httpx2
import pytest

import dynamokv
from dynamokv import NodeConfig, limits
from dynamokv.runtime.servers.base import Program
from dynamokv.runtime.shared.directory import SharedDirectory
from dynamokv.runtime.shutdown import hand_over
from tests.support import needs
from tests.support.ports import free_addresses
from tests.support.small_rings import small_environment
from tests.waiting import until

SETTINGS = {"durability": "os", "n": 1}

WEB = """
import os
import dynamokv

kv = dynamokv.from_url(os.environ["RING"])
kv.start()

def app(environ, start):
    start("200 OK", [])
    return [f"{os.getpid()} {kv.node_id}".encode()]
"""


@pytest.fixture
def first(tmp_path):
    with dynamokv.join(data_dir=tmp_path / "first", **SETTINGS) as kv:
        yield kv


def embedded(first, folder, **settings):
    return dynamokv.join(
        seeds=[first.address], data_dir=folder, leave_on_exit=True, **SETTINGS, **settings
    )


def members(kv):
    return list(kv.status()["members"])


def test_of_processes_that_close_at_once_one_is_the_last(tmp_path):
    config = NodeConfig(data_dir=tmp_path, shared=True, leave_on_exit=True)
    one, two = SharedDirectory(config), SharedDirectory(config)
    assert not one.close_and_claim_last()
    assert two.close_and_claim_last()
    late = SharedDirectory(config)
    assert two.is_used()
    assert not late.close_and_claim_last()


@pytest.mark.slow
def test_it_hands_over_its_data_and_joins_again_at_its_next_start(first, tmp_path):
    with embedded(first, tmp_path / "host") as kv:
        old = kv.node_id
        for number in range(50):
            kv.put(f"key {number}", number)
    until(lambda: members(first) == [first.node_id], "it has left")
    assert [first.get(f"key {number}") for number in range(50)] == list(range(50))
    with embedded(first, tmp_path / "host") as kv:
        assert kv.node_id != old
        until(lambda: kv.status()["healthy"], "it has its links")
        assert kv.get("key 7", timeout=30) == 7


@pytest.mark.slow
def test_a_member_that_the_ring_needs_stays(tmp_path):
    with dynamokv.join(data_dir=tmp_path, leave_on_exit=True) as kv:
        kv.put("key", "value")
    with dynamokv.join(data_dir=tmp_path, leave_on_exit=True) as kv:
        assert kv.get("key") == "value"


@pytest.mark.slow
@pytest.mark.parametrize("shared", [False, True])
def test_a_close_waits_for_a_long_hand_over(shared, tmp_path, monkeypatch):
    """It gave up after a fixed time, and never handed over without ``leave_on_exit``."""
    ended = []

    async def slowly(runtime, *, permanently, is_guess):
        over = asyncio.Event()
        runtime.loop.call_later(2 * limits.CLOSE_SECONDS_MAX, over.set)
        await over.wait()
        ended.append(permanently)

    monkeypatch.setattr(limits, "CLOSE_SECONDS_MAX", 0.2)
    monkeypatch.setattr(hand_over, "is_needed", lambda *_, **__: True)
    monkeypatch.setattr(hand_over, "hand_over", slowly)
    dynamokv.join(data_dir=tmp_path, shared=shared, **SETTINGS).close()
    assert ended == [False]


@pytest.mark.slow
def test_a_process_without_the_setting_keeps_the_shared_member(first, tmp_path):
    settings = {"seeds": [first.address], "data_dir": tmp_path / "host", "shared": True}
    with dynamokv.join(**settings, **SETTINGS) as application:
        dynamokv.join(**settings, **SETTINGS, leave_on_exit=True).close()
        assert application.status()["members"][application.node_id]["membership"] == "up"


@contextmanager
def gunicorn(first, folder, *options):
    (folder / "web.py").write_text(WEB)
    bind, address = free_addresses(2)
    url = f"dynamokv://{folder}/host?address={address}&seeds={first.address}&n=1&leave_on_exit=on"

    def ask():
        try:
            return httpx2.get(f"http://{bind}", timeout=30, trust_env=False).text.split()
        except httpx2.HTTPError:
            return None

    options = (*options, "--timeout=120", f"--bind={bind}")
    command = [sys.executable, "-W", "ignore", "-m", "gunicorn", "web:app"]
    environment = small_environment(RING=url, DYNAMOKV_DURABILITY="os")
    with subprocess.Popen([*command, *options], cwd=folder, env=environment) as server:
        try:
            yield server, lambda: until(ask, "it serves", 60)
        finally:
            server.terminate()


@needs.proc
@pytest.mark.slow
def test_gunicorn_recycles_and_reloads_its_worker_and_then_shuts_down(first, tmp_path):
    with gunicorn(first, tmp_path, "--workers=1", "--max-requests=2") as (server, ask):
        worker, member = ask()
        assert ask() == [worker, member]
        recycled, same = ask()
        assert (recycled != worker, same) == (True, member)
        server.send_signal(signal.SIGHUP)
        until(lambda: not Path("/proc", recycled).exists(), "the old worker has ended", 60)
        assert ask()[1] == member
    until(lambda: members(first) == [first.node_id], "it has left")


@pytest.mark.slow
@pytest.mark.parametrize("reloads", [False, True])
def test_a_late_worker_joins_again_only_after_a_reload(reloads, first, tmp_path, monkeypatch):
    """One that was still loading at the shutdown joined as a new member, and was then stopped."""
    monkeypatch.setattr(Program, "is_stopping", lambda _: True)
    monkeypatch.setattr(Program, "stops_to_reload", reloads)
    with embedded(first, tmp_path / "host", shared=True) as worker:
        old = worker.node_id
    with embedded(first, tmp_path / "host", shared=True) as late:
        assert (late.node_id != old) is reloads


@pytest.mark.slow
def test_a_manual_server_hands_nothing_over_at_its_exit(first, tmp_path):
    embedded(first, tmp_path / "host", server="manual").close()
    assert len(members(first)) == 2


@pytest.mark.slow
@pytest.mark.parametrize("guest", ["command", None])
def test_a_shell_or_script_gives_the_member_up_to_a_server(guest, tmp_path):
    """It kept the member, so the site stopped when it was suspended."""
    settings = {"data_dir": tmp_path, "shared": True, **SETTINGS}
    with dynamokv.join(**settings, server=guest) as shell:
        shell["key"] = 1
        with dynamokv.join(**settings, server="other") as site:
            until(lambda: site.status()["server"] == "other", "the server runs the member")
            assert site["key"] == shell["key"] == 1
        assert shell["key"] == 1


@pytest.mark.slow
def test_an_idle_process_that_is_the_last_knows_that_the_ring_has_grown(tmp_path):
    [address] = free_addresses(1)
    settings = {"data_dir": tmp_path / "host", "shared": True, "leave_on_exit": True, **SETTINGS}
    with (
        dynamokv.join(address, **settings) as runner,
        dynamokv.join(address, **settings) as idle,
        dynamokv.join(seeds=[address], data_dir=tmp_path / "other", **SETTINGS) as other,
    ):
        runner.close()
        idle.close()
        until(lambda: members(other) == [other.node_id], "it has left")


@pytest.mark.slow
def test_an_idle_process_that_is_the_last_steps_aside_for_a_second_host(tmp_path):
    """It found no member to ask, and took the ring for one of a single host."""
    [address] = free_addresses(1)
    settings = {"data_dir": tmp_path / "host", "shared": True, "durability": "os"}
    with (
        dynamokv.join(address, **settings) as runner,
        dynamokv.join(address, **settings) as idle,
        dynamokv.join(seeds=[address], data_dir=tmp_path / "other", durability="os") as other,
    ):
        other["key"] = 1
        runner.close()
        idle.close()
        other["key"] += 1
        assert other["key"] == 2


TAKEOVER_AT_EXIT = """
import atexit, sys, dynamokv

runner, last = dynamokv.join(sys.argv[1]), dynamokv.join(sys.argv[1])
for number in range(20):
    last[f"key {number}"] = number
atexit.register(runner.close)
"""


@pytest.mark.slow
def test_a_process_that_exits_takes_the_member_over_and_leaves(first, tmp_path):
    """The member has to start its threads after the main thread has ended."""
    [address] = free_addresses(1)
    url = f"dynamokv://{tmp_path}/host?address={address}&seeds={first.address}&n=1&leave_on_exit=on"
    command = [sys.executable, "-c", TAKEOVER_AT_EXIT, url]
    subprocess.run(command, env=small_environment(DYNAMOKV_DURABILITY="os"), check=True)
    until(lambda: members(first) == [first.node_id], "it has left")
    assert [first[f"key {number}"] for number in range(20)] == list(range(20))
