"""The first write of a key with a context takes a shortcut, whose result is the general one."""

import pytest

from dynamokv.protocol.coordinator import new_versions
from tests.protocol.single_node import SingleNode, put_request


@pytest.mark.parametrize("fields", [{}, {"delete": True}, {"ttl_ms": 5000}, {"expires_ms": 7}])
def test_the_shortcut_makes_the_same_record_and_context(fields, monkeypatch):
    def made():
        lone = SingleNode()
        request = put_request(**fields)
        return new_versions.make(lone.state, request, lone.row, b"value", lone.token(b""))

    with monkeypatch.context() as patch:
        patch.delattr(new_versions, "update")
        short = made()
    monkeypatch.setattr(new_versions, "READ_TOKEN", b"none")
    assert type(short) is new_versions.NewVersion
    assert made() == short
