"""The commands in a ring with regions."""

import re
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv.cli import main
from dynamokv.cli.check import check
from dynamokv.cli.status import _region
from dynamokv.testing import Ring
from tests.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("without_settings")]


@pytest.fixture
def members(tmp_path):
    """One in each of two regions. The second is shared."""
    settings = {"n": 1, "partitions": 8, "durability": "os"}
    with ExitStack() as stack:
        eu = stack.enter_context(dynamokv.join(region="eu", data_dir=tmp_path / "eu", **settings))
        settings |= {"seeds": [eu.address], "shared": True, "consistency": "local_quorum"}
        us = stack.enter_context(dynamokv.join(region="us", data_dir=tmp_path / "us", **settings))
        until(lambda: us.status()["ready"] and not eu.status()["changes"], "us serves")
        yield eu, us


def test_status_shows_the_regions_and_drop_region_ends_one(members, capsys):
    eu, us = members
    assert main(["status", us.address, "--all"]) == 0
    shown = capsys.readouterr().out
    assert f"as seen by {us.address}" in shown
    assert re.search(r"^us +serving +1 of 1", shown, re.MULTILINE)
    assert re.search(rf"^eu +{eu.node_id[:8]} ", shown, re.MULTILINE)

    assert main(["drop-region", str(us.config.data_dir), "us"]) == 1
    assert "another region" in capsys.readouterr().err
    assert main(["drop-region", eu.address, "US"]) == 0
    assert list(eu.status()["regions"]) == ["eu"]


def test_a_region_goes_on_alone_and_gives_up_the_other_only_by_name(members, capsys, monkeypatch):
    monkeypatch.setattr("dynamokv.cli.members.WATCH_SECONDS", 0)
    eu, us = members
    eu.close()
    until(lambda: us.status()["regions"]["eu"]["cut_off"], "us misses eu")
    # A process that attaches is in the region of its member, although it names none.
    host, local = str(us.config.data_dir), ["--consistency", "local_quorum"]
    assert main(["put", host, "key", "tea", *local]) == 0
    assert main(["get", us.address, "key", "--region", "us", *local]) == 0
    assert capsys.readouterr().out == "tea\n"

    assert main(["status", host, "--check"]) == 1
    assert "region 'eu' is cut off" in capsys.readouterr().out
    assert main(["recover", host, "--accept-loss"]) == 1
    assert "only if you name them" in capsys.readouterr().err
    assert main(["drop-region", host, "eu", "--accept-loss"]) == 0
    assert us.get("key", consistency="quorum") == "tea"


def test_recover_names_the_cure_for_a_silent_region_also_where_quorums_work(
    members, capsys, monkeypatch
):
    """It said that the ring needs no recovery, while remove pointed to it."""
    monkeypatch.setattr("dynamokv.cli.members.WATCH_SECONDS", 0)
    eu, us = members
    lost = us.address
    us.close()
    until(lambda: eu.status()["regions"]["us"]["cut_off"], "eu misses us")
    assert main(["recover", eu.address, "--accept-loss"]) == 1
    assert f"--accept-loss {lost}`" in capsys.readouterr().err
    assert main(["recover", eu.address, "--accept-loss", lost]) == 0


def test_the_lag_of_a_long_cut_is_not_shown_in_milliseconds():
    region = {"stage": "serving", "cut_off": True, "up": 0, "members": 3, "round_trip": None}
    assert _region("us", region | {"lag": 5400.0}, 3)[-1] == "1.5 h"
    assert _region("us", region | {"lag": 0.0}, 3)[-1] == "-"


def test_a_waiting_region_is_reported_and_does_not_hold_up_a_deploy():
    with Ring(3, regions=["eu"] * 3) as ring:
        stray = ring.add(region="ue")
        ring.advance(3)
        passes, lines = check(ring[0].status(), ring[0], [], [])
        assert passes
        assert "region 'ue' is waiting: 1 of the 3" in lines[1]
        assert not check(stray.status(), stray, [], [])[0]
