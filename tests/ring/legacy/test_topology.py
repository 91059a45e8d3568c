"""The topology that earlier releases stored: its row, and everything that is refused."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from dynamokv import limits
from dynamokv.ring.legacy.topology import Topology, decode
from tests.ring.rings import CONTEXT_KEY, node_id, replaced, ring, stored


@pytest.mark.parametrize(
    "topology",
    [
        ring(1),
        replaced(ring(3), node_id(1), node_id(7)),
        ring(5, n=9, partitions=1, seed=0),
        ring(limits.MEMBERS_MAX, partitions=limits.PARTITIONS_MAX, seed=2**64 - 1),
        ring(4, zone=lambda i: "ü" * 512, weight=lambda i: 100),
        ring(3)._replace(change=node_id(2)),
        ring(3)._replace(context_key=b""),
        ring(1)._replace(epoch=2**64 - 1),
    ],
)
def test_a_stored_topology_is_read(topology: Topology) -> None:
    assert decode(stored(topology)) == topology
    assert decode(_tuples(stored(topology))) == topology


def _tuples(value: object) -> object:
    return tuple(map(_tuples, value)) if isinstance(value, list) else value


Damage = Callable[[list[Any]], object]


def put(position: int, value: object) -> Damage:
    def damage(fields: list[Any]) -> object:
        fields[position] = value
        return fields

    return damage


def put_in_member(position: int, value: object) -> Damage:
    def damage(fields: list[Any]) -> object:
        fields[7][1][position] = value
        return fields

    return damage


class Text(str):
    """Not exactly text."""


U64 = 2**64
ROW = [node_id(0), "a:1", "", 1]
ROWS = [[node_id(i), f"a:{i}", "", 1] for i in range(limits.MEMBERS_MAX + 1)]

REFUSED: list[tuple[str, Damage, str]] = [
    ("no list", lambda fields: None, "topology must be a list of 9 to 9 items, not None"),
    ("a map", lambda fields: {}, "topology must be a list of 9 to 9 items, not dict"),
    ("bytes", lambda fields: b"123456789", "not bytes of length 9"),
    ("too short", lambda fields: fields[:-1], "not list of length 8"),
    ("too long", lambda fields: [*fields, 0], "not list of length 10"),
    ("cluster id of 15", put(0, b"x" * 15), "cluster_id must have 16 bytes, not bytes of length 1"),
    ("cluster id of 17", put(0, b"x" * 17), "cluster_id"),
    ("cluster id is text", put(0, "x" * 16), "cluster_id must have 16 bytes, not str of length 16"),
    ("cluster id is mutable", put(0, bytearray(16)), "cluster_id must have .* not bytearray"),
    ("cluster is bytes", put(1, b"test"), "cluster must be text, not bytes of length 4"),
    ("cluster is a subclass", put(1, Text("test")), "cluster must be text"),
    ("cluster is empty", put(1, ""), "cluster must have 1 to 1024 bytes"),
    ("cluster is long", put(1, "x" * 1025), "cluster must have 1 to 1024 bytes"),
    ("cluster is long in bytes", put(1, "ü" * 513), "cluster must have 1 to 1024 bytes"),
    ("cluster has no bytes", put(1, "\ud800"), "cluster must be text"),
    ("epoch 0", put(2, 0), "epoch must be an integer from 1 to 18446744073709551615, not 0"),
    ("epoch too large", put(2, U64), "epoch"),
    ("epoch is true", put(2, True), "epoch must be an integer .* not True"),
    ("epoch is a float", put(2, 1.0), "epoch must be an integer .* not float"),
    ("epoch is none", put(2, None), "epoch must be an integer .* not None"),
    ("no partitions", put(3, 0), "partitions must be an integer from 1 to 32768, not 0"),
    ("too many partitions", put(3, 65536), "partitions"),
    ("odd partitions", put(3, 255), "partitions must be a power of two, not 255"),
    ("partitions is true", put(3, True), "partitions"),
    ("n 0", put(4, 0), "n must be an integer from 1 to 9, not 0"),
    ("n 10", put(4, 10), "n must be"),
    ("n is true", put(4, True), "n must be"),
    ("seed negative", put(5, -1), "seed must be an integer from 0"),
    ("seed too large", put(5, U64), "seed"),
    ("seed is false", put(5, False), "seed"),
    ("key of 15", put(6, b"x" * 15), "context_key must have 16 or 0 bytes, not bytes of length 15"),
    ("key is text", put(6, ""), "context_key"),
    ("key is none", put(6, None), "context_key"),
    ("members is a map", put(7, {}), "members must be a list .* not dict"),
    ("members is text", put(7, "abc"), "members must be a list .* not str of length 3"),
    ("no members", put(7, []), "1 to 1024 items, not list of length 0"),
    ("too many members", put(7, ROWS), "1 to 1024 items, not list of length 1025"),
    ("a member is no list", put(7, [1]), "member must be a list of 4 to 5 items, not 1"),
    ("a member is short", put(7, [ROW[:3]]), "member must be a list of 4 to 5 items, not list"),
    ("a member is long", put(7, [[*ROW, node_id(9), 0]]), "member must be a list of 4 to 5 items"),
    ("place is a number", put(7, [[*ROW, 0]]), "place must have 16 bytes, not 0"),
    ("place of 15", put(7, [[*ROW, b"x" * 15]]), "place must have 16 bytes"),
    ("place is empty", put(7, [[*ROW, b""]]), "place must have 16 bytes"),
    ("place twice", put(7, [[*ROW, node_id(1)], [node_id(1), "b", "", 1]]), "the same place"),
    ("id of 15", put_in_member(0, b"x" * 15), "node_id must have 16 bytes"),
    ("id is text", put_in_member(0, "x" * 16), "node_id"),
    ("id twice", put_in_member(0, node_id(0)), "two members have the same node_id"),
    ("address is empty", put_in_member(1, ""), "address must have 1 to 1024 bytes"),
    ("address is long", put_in_member(1, "x" * 1025), "address"),
    ("address is bytes", put_in_member(1, b"a:1"), "address must be text"),
    ("address twice", put_in_member(1, "10.0.0.0:7401"), "two members have the same address"),
    ("zone is none", put_in_member(2, None), "zone must be text, not None"),
    ("zone is long", put_in_member(2, "x" * 1025), "zone must have 0 to 1024 bytes"),
    ("weight 0", put_in_member(3, 0), "weight must be an integer from 1 to 100, not 0"),
    ("weight 101", put_in_member(3, 101), "weight"),
    ("weight is true", put_in_member(3, True), "weight"),
    ("weight is a float", put_in_member(3, 1.0), "weight"),
    ("change of 15", put(8, b"x" * 15), "change must have 16 bytes"),
    ("change is text", put(8, ""), "change"),
    ("change is false", put(8, False), "change"),
]


@pytest.mark.parametrize(("damage", "message"), [pytest.param(d, m, id=i) for i, d, m in REFUSED])
def test_refused(damage: Damage, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        decode(damage(stored(ring(3))))


def test_what_came_instead_is_not_shown() -> None:
    with pytest.raises(ValueError, match="cluster must be text") as caught:
        decode(put(1, CONTEXT_KEY)(stored(ring(3))))
    assert "secrets" not in str(caught.value)
