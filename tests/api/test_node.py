"""What ``status()`` and ``metrics()`` of a member report: health, counters, tombstones, disk
errors."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

import pytest

import dynamokv
from dynamokv.ports import Row
from dynamokv.storage.memory import MemoryEngine
from dynamokv.testing.ring import Ring
from tests.waiting import until


def test_a_member_without_a_quorum_is_not_healthy() -> None:
    with Ring(3) as ring:
        client = ring.client()
        assert ring["n1"].status()["healthy"]
        ring.crash("n2")
        ring.advance(3)
        assert ring["n1"].status()["healthy"], "two of three are a quorum"
        assert client.status()["healthy"]
        ring.crash("n3")
        ring.advance(3)
        assert not ring["n1"].status()["healthy"]
        assert not client.status()["healthy"]
        ring.heal()
        assert ring["n1"].status()["healthy"]


@pytest.mark.slow
def test_health_depends_on_the_default_level_of_the_caller() -> None:
    with Ring(3, consistency="ALL") as ring:
        ring.crash("n3")
        ring.advance(3)
        assert not ring["n1"].status()["healthy"]
        for level, healthy in (("ONE", True), ("QUORUM", True), ("ALL", False), (3, False)):
            assert ring.client(consistency=level).status()["healthy"] is healthy


def test_members_and_clients_over_sockets_agree() -> None:
    with dynamokv.join() as kv, dynamokv.connect([kv.address]) as client:
        assert kv.status()["healthy"]
        assert client.status()["healthy"]
        with dynamokv.connect([kv.address], consistency=2) as two:
            assert not two.status()["healthy"]


PAGE = Path(__file__).parents[2] / "docs" / "reference" / "metrics.md"
NAME = re.compile(r"`(?:\[?\"?)(\w+)")


def documented(heading: str, page: Path = PAGE) -> set[str]:
    """The names in the first column of the table below this heading."""
    _, _, section = page.read_text("utf-8").partition(f"\n## {heading}\n")
    rows = [line for line in section.partition("\n## ")[0].splitlines() if line.startswith("| `")]
    return {name for row in rows for name in NAME.findall(row.split("|")[1])}


def test_documented_counters_exist_before_they_count(tmp_path: Path) -> None:
    counters = documented("Counters")
    counters |= documented("Diagnostic counters", PAGE.parent / "api" / "member.md")
    assert {"promises_recalled", "partitions_mended", "rounds_given_up"} <= counters
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path) as member:
        metrics, status = member.metrics(), member.status()
    assert counters <= metrics["counters"].keys()
    assert (
        documented("The five key metrics") | documented("Figures") == {"metrics"} | metrics.keys()
    )
    assert documented("Storage") <= metrics["storage"].keys()
    assert documented("`status()`") <= status.keys() | status["trees"].keys()


@pytest.mark.slow
def test_what_was_deleted_goes_from_all_stores() -> None:
    seed = "127.0.0.1:0"
    first = dynamokv.join(seed, n=2, expect_members=1, tombstone_grace=0.2)
    second = dynamokv.join("127.0.0.1:0", seeds=(first.address,), n=2, tombstone_grace=0.2)
    with first, second:
        first.put("gone", 1)
        first.delete("gone")
        first.put("ends", 1, ttl=0.1)
        first.put("stays", 1)

        def only_one_is_left() -> bool:
            both = first, second
            gone = [member.metrics()["counters"].get("collected", 0) for member in both]
            return gone == [2, 2] and [it.status()["trees"]["rows"] for it in both] == [1, 1]

        until(only_one_is_left, "the rows of both deleted keys are gone", seconds=60.0)
        assert first.get("stays") == second.get("stays") == 1
        assert second.get("gone", None) is None
        assert first.status()["horizons"]["partitions"] >= 1
        assert first.metrics()["counters"]["collected"] == 2


class FailingEngine(MemoryEngine):
    """An engine whose writes raise ``error`` while there is one."""

    error: Exception | None = None

    def apply(self, batch: Sequence[Row], *, sync: bool) -> None:
        if self.error is not None:
            raise self.error
        super().apply(batch, sync=sync)


def test_a_long_error_text_does_not_cost_the_answer(tmp_path: Path) -> None:
    engine = FailingEngine()
    with (
        dynamokv.join(data_dir=tmp_path, engine=lambda _: engine) as node,
        dynamokv.connect([node.address]) as client,
    ):
        client.put("k", 1)
        engine.error = OSError("x" * 100_000)
        with pytest.raises(dynamokv.Indeterminate, match="disk") as caught:
            client.put("k", 2)
        assert "no answer in time" not in str(caught.value)
        assert node.status()["healthy"] is False
        engine.error = None


@pytest.mark.slow
def test_a_member_is_healthy_again_after_a_full_disk(tmp_path: Path) -> None:
    engine = FailingEngine()
    with dynamokv.join(data_dir=tmp_path, engine=lambda _: engine) as kv:
        engine.error = dynamokv.DiskFull("no space left on device")
        with pytest.raises(dynamokv.Indeterminate):
            kv.put("k", 1)
        assert "no space" in kv.status()["disk_error"]
        engine.error = None
        until(lambda: kv.status()["healthy"], "it is healthy again")
        assert kv.status()["disk_error"] == ""
        assert kv.put("k", 2).acks == 1
