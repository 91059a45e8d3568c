"""Members leave, are removed, or are given up; all four faces have the same calls for that."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

import dynamokv
from dynamokv.cli.commands import main
from tests.waiting import until


@pytest.fixture
def ring(tmp_path: Path) -> Iterator[list[dynamokv.Node]]:
    """Three members with directories, and 16 partitions."""
    nodes: list[dynamokv.Node] = []
    for name in "abc":
        seeds = [node.address for node in nodes[:1]]
        nodes.append(dynamokv.join(seeds=seeds, data_dir=tmp_path / name, partitions=16))
    yield nodes
    for node in nodes:
        node.close()


def members(node: dynamokv.Node) -> dict[str, str]:
    """The state of each member as this one sees it, by address."""
    return {member["address"]: member["state"] for member in node.status()["members"].values()}


@pytest.mark.slow
def test_a_member_leaves_and_its_data_stays(ring: list[dynamokv.Node]) -> None:
    a, b, c = ring
    c.batch_put({f"{number}": number for number in range(50)}).raise_for_errors()
    c.leave()
    assert c.status()["state"] == "left"
    assert not c.status()["healthy"]
    assert c.get("1") == 1
    c.close()
    assert members(a).keys() == {a.address, b.address}
    assert [b.get(f"{number}") for number in range(50)] == list(range(50))


@pytest.mark.slow
def test_a_member_that_left_needs_an_empty_directory(
    ring: list[dynamokv.Node], tmp_path: Path
) -> None:
    a, _, c = ring
    before = c.node_id
    c.leave()
    c.close()
    with pytest.raises(dynamokv.JoinRefused, match="aside and keep"):
        dynamokv.join(seeds=[a.address], data_dir=tmp_path / "c", partitions=16)
    again = tmp_path / "again"
    with dynamokv.join(seeds=[a.address], data_dir=again, partitions=16) as new:
        assert new.node_id != before


@pytest.mark.slow
def test_a_client_lets_a_member_leave_and_removes_another(ring: list[dynamokv.Node]) -> None:
    a, b, c = ring
    lost = b.address
    with dynamokv.connect([a.address]) as client:
        client.put("k", "v")
        with pytest.raises(dynamokv.ChangeRefused, match="is up: call leave"):
            client.remove(c.address)
        client.leave(c.node_id[:8])
        until(lambda: c.status()["state"] == "left", "it learns of that")
        b.close()
        until(lambda: members(a)[lost] == "down", "it is missed")
        client.remove(lost)
        assert members(a).keys() == {a.address}
        assert client.get("k") == "v"


@pytest.mark.slow
def test_a_plan_changes_nothing(ring: list[dynamokv.Node]) -> None:
    a, _, c = ring
    epoch = c.status()["epoch"]
    until(lambda: a.status()["epoch"] == epoch, "the last record of the join has arrived")
    plan = a.plan(joining=1)
    assert plan["copies"] == {"newcomer 1": plan["moving"]}
    assert (plan["moving"], plan["of"]) == (12, 48)
    assert a.plan([c.address]).items() >= {"moving": 0, "dropped": 16, "of": 48}.items()
    assert a.status()["epoch"] == epoch


@pytest.mark.slow
def test_asyncio_has_the_same_calls() -> None:
    async def change() -> None:
        async with (
            dynamokv.AsyncNode(partitions=16) as a,
            dynamokv.AsyncNode(seeds=[a.address], partitions=16) as b,
            dynamokv.DistributedKVStore([a.address]) as client,
        ):
            assert (await client.plan([b.address]))["moving"] == 0
            await b.leave()
            assert b.status()["state"] == "left"
            with pytest.raises(dynamokv.ChangeRefused, match=r"the last member .*cannot leave"):
                await client.leave(a.address)

    asyncio.run(change())


@pytest.mark.parametrize("name", ["", "no address", "127.0.0.1"])
def test_a_wrong_name_is_refused_before_anything_is_sent(name: str, node: dynamokv.Node) -> None:
    with pytest.raises(dynamokv.UsageError, match="member must be"):
        node.remove(name)
    with pytest.raises(dynamokv.UsageError, match="list"):
        node.plan(name)


def test_an_unknown_member_is_named(node: dynamokv.Node, client: dynamokv.Client) -> None:
    for kv in (node, client):
        with pytest.raises(
            dynamokv.ChangeRefused, match=r"no member has the address or id '127\.0\.0\.1:1'"
        ):
            kv.remove("127.0.0.1:1")


@pytest.mark.slow
def test_what_cannot_be_decided_says_so(ring: list[dynamokv.Node]) -> None:
    """Two of three members that decide are down: only ``recover`` helps."""
    a, *others = ring
    lost = [node.address for node in others]
    for node in others:
        node.close()
    until(lambda: {members(a)[address] for address in lost} == {"down"}, "both are missed")
    with pytest.raises(dynamokv.ChangeTimeout, match=r"2 of the 3 .* are down.*dynamokv recover"):
        a.remove(lost[0], timeout=0.3)
    with pytest.raises(dynamokv.ChangeRefused, match="accept_loss=True"):
        a.recover(lost)
    a.recover(lost, accept_loss=True)
    until(lambda: members(a).keys() == {a.address}, "the others are replaced")
    a.put("k", "v")
    assert a.get("k") == "v"


@pytest.mark.slow
def test_an_operator_plans_a_regrouping_and_learns_what_it_waits_for(tmp_path, capsys) -> None:
    with ExitStack() as stack:

        def start(name: str, *address: str, seeds: list[str]) -> dynamokv.Node:
            settings = {"data_dir": tmp_path / name, "partitions": 16, "n": 2}
            return stack.enter_context(dynamokv.join(*address, seeds=seeds, **settings))

        first = start("a", seeds=[])
        *_, last = [start(name, seeds=[first.address]) for name in "bcd"]
        until(lambda: not first.status()["changes"], "all have their shares")
        assert main(["plan", first.address]) == 0
        assert "leave 2 sets of owners" in capsys.readouterr().out
        address = last.address
        last.close()
        until(lambda: members(first)[address] == "down", "the stop is noticed")
        with pytest.raises(dynamokv.ChangeTimeout, match=f"{address}, which is down"):
            first.regroup(timeout=0.1)
        start("d", address, seeds=[first.address])
        assert main(["regroup", first.address]) == 0
        until(lambda: first.status()["owner_sets"] == 2, "the first member knows it too")
        assert main(["status", first.address]) == 0
        assert "2 sets of owners" in capsys.readouterr().out
