"""Joins that stand still half-way, when the newcomer owns some partitions and lacks others."""

from __future__ import annotations

from typing import Any

from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions
from tests.support.handles import runtime_of
from tests.waiting import until

HALF_WAY = """
from dynamokv.protocol.repair.range_transfer.incoming_partitions import IncomingPartitions

def check_even(self, partition, *more, check=IncomingPartitions._check_done):
    return partition % 2 == 0 and check(self, partition, *more)

IncomingPartitions._check_done = check_even
"""
"""The first lines of a program whose member never finishes the copy of an odd partition."""


def join_half_way(monkeypatch: Any) -> None:
    """The same for the members of this process."""
    monkeypatch.setattr(IncomingPartitions, "_check_done", IncomingPartitions._check_done)
    exec(HALF_WAY, {})  # noqa: S102


def owners(kv: Any) -> set[bytes]:
    """The members that own a partition, as this one knows. It must not be shared."""
    return set().union(*runtime_of(kv).state.ring.topology.owners)


def await_owners(kv: Any, count: int) -> None:
    until(lambda: len(owners(kv)) == count, f"{count} members own partitions", 60)


def await_alone(kv: Any) -> None:
    until(lambda: list(kv.status()["members"]) == [kv.node_id], "the others have left", 60)
