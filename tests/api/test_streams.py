"""A join by streams, with real sockets, disks and worker processes."""

import os
from contextlib import closing

import pytest

import dynamokv
from dynamokv.storage.lsm import engine

VALUES = {f"key {number}": os.urandom(1000) for number in range(1500)}


@pytest.mark.slow
def test_a_newcomer_gets_its_rows_as_streams_and_keeps_them(tmp_path, monkeypatch):
    monkeypatch.setattr(engine, "CHILD_BYTES_MIN", 0)
    settings = {"partitions": 4, "durability": "os", "request_timeout": 30}
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a", **settings) as a:
        a.batch_put(VALUES).raise_for_errors()
        a.atomic("counters").incr("visits", 7)
        with dynamokv.join(
            "127.0.0.1:0", seeds=[a.address], data_dir=tmp_path / "b", **settings
        ) as b:
            assert b.metrics()["counters"]["streamed_rows"] == len(VALUES) + 1
            assert b.atomic("counters").incr("visits") == 8
            assert {key: b.get(key, consistency="ONE") for key in VALUES} == VALUES
    with closing(engine.LSMEngine(tmp_path / "b")) as store:
        assert sum(1 for _ in store.scan(b"", b"\x80")) == len(VALUES) + 1
