"""Backups and exports say when they may miss writes that wait in hints."""

import io

import pytest

from dynamokv import backup


@pytest.mark.slow
def test_both_warn_until_all_members_answer_and_have_no_hints(ring, kv, tmp_path, caplog):
    def warnings():
        caplog.clear()
        backup.create(kv, tmp_path, share=1)
        backup.export_to(kv, io.BytesIO(), share=1)
        return [it for it in caplog.messages if "sloppy" in it]

    absent = ring[2].address
    ring.crash(2)
    ring.advance(10)
    assert [(absent in it, ring[0].address in it) for it in warnings()] == [(True, False)] * 2
    ring[0].put("key", 1)
    assert [ring[0].address in it for it in warnings()] == [True] * 2
    ring.restart(2)
    ring.advance(30)
    assert not warnings()


@pytest.mark.slow
def test_a_backup_just_after_an_outage_has_its_sloppy_writes(ring, kv, tmp_path, caplog):
    keys = [f"key-{number}" for number in range(20)]
    ring.add()
    ring.add()
    ring.advance(30)
    ring.partition([ring[0]])
    ring.advance(10)
    ring[0].batch_put(dict.fromkeys(keys, 1), consistency="ANY")
    ring.heal()
    assert backup.create(kv, tmp_path, share=1).keys == len(keys)
    assert "sloppy" not in caplog.text
