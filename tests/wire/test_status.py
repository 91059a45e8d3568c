"""The declared types of ``status()`` describe its real results, field for field."""

from types import UnionType
from typing import Any, get_args, get_origin, get_type_hints, is_typeddict

import pytest

import dynamokv
from dynamokv.testing import Ring
from dynamokv.wire.status import Status


def check(value, declared, path="status"):
    origin, arguments = get_origin(declared), get_args(declared)
    if is_typeddict(declared):
        fields = get_type_hints(declared)
        assert type(value) is dict, path
        assert value.keys() == fields.keys(), path
        for name, field in fields.items():
            check(value[name], field, f"{path}.{name}")
    elif origin is UnionType:  # always with None
        check(value, arguments[value is None], path)
    elif origin:
        assert type(value) is origin, path
        for item in value.values() if origin is dict else value:
            check(item, arguments[-1], path)
    elif declared is not Any:
        assert type(value) in ((int, float) if declared is float else (declared,)), path


def test_a_simulated_member_and_its_client():
    with Ring(1) as ring:
        check(ring[0].status(), Status)
        check(ring.client().status(), Status)


@pytest.mark.slow
def test_a_real_member_and_its_client(tmp_path):
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path) as node:
        check(node.status(), Status)
        with dynamokv.connect([node.address]) as client:
            check(client.status(), Status)


@pytest.mark.slow
def test_a_ring_with_regions_and_a_change_under_way():
    with Ring(5, regions=["eu", "eu", "eu", "us", "us"], n=2) as ring:
        ring.crash(2)
        with pytest.raises(dynamokv.ChangeTimeout):
            ring[1].leave(timeout=1)
        status = ring[0].status()
        assert status["regions"]
        assert status["changes"]
        check(status, Status)
