"""A query finds a field by the very value that the application has stored in it."""

from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from zoneinfo import ZoneInfo

import pytest

from dynamokv import Index
from dynamokv.testing import Ring


class Status(Enum):
    OPEN = "open"
    PAID = "paid"


class Priority(Enum):
    LOW = 9
    HIGH = 10


@dataclass
class Order:
    status: Status
    priority: Priority


@pytest.fixture
def kv():
    with Ring(1, partitions=8) as ring:
        yield ring[0]


def test_a_member_of_an_enum_is_a_key_and_a_bound_of_a_query(kv):
    orders = kv.atomic("orders", type=Order)
    orders.create_index(Index("status", field="status", sort_by="priority"))
    orders["a"] = Order(Status.OPEN, Priority.HIGH)
    orders["b"] = Order(Status.OPEN, Priority.LOW)
    orders["c"] = Order(Status.PAID, Priority.HIGH)

    def found(**bounds):
        return [it.key for it in orders.query("status", Status.OPEN, **bounds)]

    assert found() == ["b", "a"]
    assert found(start=Priority.HIGH) == found(equals=Priority.HIGH) == ["a"]
    assert found(stop=Priority.HIGH) == found(through=Priority.LOW) == ["b"]


def test_an_index_by_each_has_both_passes_of_a_repeated_hour(kv):
    first = datetime(2027, 10, 31, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    alarms = kv.atomic("alarms")
    alarms.create_index(Index("at", each="at"))
    alarms["a"] = {"at": [first, first.replace(fold=1)]}
    for fold in (0, 1):
        assert [it.key for it in alarms.query("at", first.replace(fold=fold))] == ["a"]
