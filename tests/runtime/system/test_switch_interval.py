"""The switch interval is lowered while handles are open, never raised, and restored."""

import asyncio
import gc
import subprocess
import sys

import pytest

import dynamokv
from dynamokv.config import SWITCH_SECONDS
from dynamokv.runtime.system import switch_interval
from tests.waiting import SECONDS


def interval():
    return round(sys.getswitchinterval(), 6)


@pytest.fixture(autouse=True)
def _no_other_handle(monkeypatch):
    """Rings that other tests share may be open."""
    before = sys.getswitchinterval()
    monkeypatch.setattr(switch_interval, "_wanted", {})
    monkeypatch.setattr(switch_interval, "_last_set", None)
    monkeypatch.setattr(switch_interval, "_of_application", 0)
    sys.setswitchinterval(0.005)
    yield
    sys.setswitchinterval(before + 5e-7)


def test_the_shortest_setting_of_the_open_handles_holds(tmp_path):
    with dynamokv.join(shared=True, data_dir=tmp_path, switch_interval="4ms") as member:
        assert interval() == 0.004
        with dynamokv.join(shared="attach", data_dir=tmp_path, switch_interval=0.003) as worker:
            assert interval() == 0.003
            with dynamokv.connect([member.address]):
                assert interval() == SWITCH_SECONDS
                worker.close()
                assert interval() == SWITCH_SECONDS
        assert interval() == 0.004
    assert interval() == 0.005


def test_an_asyncio_member_lowers_it_until_it_is_closed():
    async def main():
        async with await dynamokv.join_async():
            assert interval() == SWITCH_SECONDS

    asyncio.run(main())
    assert interval() == 0.005


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_handle_that_is_dropped_without_closing_restores_it():
    async def main(address):
        client = dynamokv.DistributedKVStore([address])
        await client.start()
        assert interval() == SWITCH_SECONDS
        del client
        gc.collect()
        assert interval() == 0.005

    with dynamokv.join(switch_interval="off") as member:
        asyncio.run(main(member.address))
        gc.collect()  # its sockets, while their warnings are ignored


def test_off_leaves_it_alone(monkeypatch):
    monkeypatch.setenv("DYNAMOKV_SWITCH_INTERVAL", "off")
    with dynamokv.join():
        assert interval() == 0.005


def test_a_failed_open_leaves_it_alone(tmp_path):
    with pytest.raises(dynamokv.JoinTimeout):
        dynamokv.join(shared="attach", data_dir=tmp_path, timeout=0.01)
    assert interval() == 0.005


@pytest.mark.parametrize("value", [0, -1, "never", True, 2, float("nan")])
def test_a_bad_setting_names_the_cure(value):
    with pytest.raises(dynamokv.ConfigError, match=r"switch_interval must be .*'off'"):
        dynamokv.NodeConfig(switch_interval=value)


def test_it_is_never_raised():
    switch_interval.lower("handle", 0.01)
    assert interval() == 0.005


@pytest.mark.parametrize("chosen", [0.0005, 0.02])
def test_a_value_that_the_application_sets_meanwhile_stays(chosen):
    switch_interval.lower("first", 0.001)
    sys.setswitchinterval(chosen)
    switch_interval.lower("second", 0.002)
    assert interval() == min(chosen, 0.001)
    switch_interval.restore("first")
    switch_interval.restore("second")
    assert interval() == chosen


def test_every_value_is_restored_exactly():
    for microseconds in range(11, 6000):
        sys.setswitchinterval(microseconds / 1e6)
        before = sys.getswitchinterval()
        switch_interval.lower("handle", 0.00001)
        switch_interval.restore("handle")
        assert sys.getswitchinterval() == before


FORK = """
import os, sys, dynamokv
before = sys.getswitchinterval()
with dynamokv.join():
    if os.fork() == 0:
        seen = [sys.getswitchinterval()]
        with dynamokv.join():
            seen.append(sys.getswitchinterval())
        os._exit(0 if before == seen[0] == sys.getswitchinterval() > seen[1] else 1)
    assert os.wait()[1] == 0
    assert sys.getswitchinterval() < before
"""


@pytest.mark.slow
def test_a_forked_child_has_the_applications_value_until_it_opens_a_handle():
    subprocess.run([sys.executable, "-c", FORK], check=True, timeout=SECONDS)
