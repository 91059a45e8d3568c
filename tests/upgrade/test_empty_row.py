"""Releases before 0.9 could store an empty row in place of a collected tombstone."""

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.records.keys import atomic_name, row_key, tree_row
from dynamokv.storage.lsm.engine import LSMEngine
from tests.support.handles import runtime_of
from tests.waiting import until


@pytest.mark.slow
def test_it_counts_as_no_record(tmp_path):
    options = {"data_dir": tmp_path / "data", "partitions": 1}
    with dynamokv.join("127.0.0.1:0", **options) as member:
        address = member.address
        member.put("other", 1)
    engine = LSMEngine(tmp_path / "data", background=False)
    engine.apply([(row_key(0, atomic_name(b"b", b"key")), b""), (tree_row(0), None)], sync=True)
    engine.close()
    with dynamokv.join(address, **options) as member:
        until(lambda: runtime_of(member).state.trees.root(0), "the tree")
        backup.create(member, tmp_path / "backup")
        assert member.atomic("b").get("key") is None
        member.atomic("b").put("key", 2)
        assert [*member.atomic("b").items()] == [("key", 2)]
