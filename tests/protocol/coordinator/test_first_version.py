"""A write that has seen all versions takes a shortcut, whose result is the general one."""

import pytest

from dynamokv.protocol.coordinator import new_versions
from tests.protocol.single_node import ACTOR, ELSE, NOW, SingleNode, put_request, record

HELD = [b"", record((ELSE, NOW, b"one")), record((ELSE, NOW, b"one"), (ACTOR, NOW + 5, b"two"))]


@pytest.mark.parametrize("held", HELD, ids=["absent", "one", "siblings"])
@pytest.mark.parametrize("fields", [{}, {"delete": True}, {"ttl_ms": 5000}, {"expires_ms": 7}])
def test_the_shortcut_makes_the_same_record_and_context(fields, held, monkeypatch):
    def made(make, *more):
        lone = SingleNode()
        if held:
            lone.hold(held)
        return make(lone.state, put_request(**fields), lone.row, b"value", lone.token(held), *more)

    general = made(new_versions._make_over, held, None)
    monkeypatch.delattr(new_versions, "update")
    assert type(general) is new_versions.NewVersion
    assert made(new_versions.make, {}) == general
