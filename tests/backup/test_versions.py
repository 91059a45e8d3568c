"""A restore does not lower the versions of atomic keys."""

import pytest

from dynamokv import backup
from dynamokv.backup import ring_writes
from dynamokv.testing import Ring

KEYS = [f"item-{number}" for number in range(10)]


def versions(kv):
    return [kv.atomic("stock").read(key).version for key in KEYS]


def are_above(later, earlier):
    return all(new > old for new, old in zip(later, earlier, strict=True))


@pytest.fixture
def saved(ring, kv, tmp_path):
    """The versions in a backup of a ring whose clocks are 8 s ahead of a new ring's."""
    ring.advance(8)
    for key in KEYS:
        kv.atomic("stock").put(key, 7)
    backup.create(kv, tmp_path, share=1)
    return versions(kv)


def test_versions_rise_in_a_ring_whose_clocks_are_behind(saved, tmp_path, caplog):
    with Ring(3, seed=2) as other:
        assert backup.restore(other[0], tmp_path)[1:] == (len(KEYS), 0, 0)
        assert are_above(versions(other[0]), saved)
    assert "lower versions" not in caplog.text


def test_an_overwriting_restore_does_not_bring_back_an_old_version(kv, saved, tmp_path):
    for key in KEYS:
        kv.atomic("stock").incr(key)
    latest = versions(kv)
    backup.restore(kv, tmp_path, overwrite=True)
    assert are_above(versions(kv), latest)
    assert not kv.atomic("stock").compare_and_set(KEYS[0], 0, version=saved[0])


def test_unchanged_keys_keep_their_versions(kv, saved, tmp_path):
    assert backup.restore(kv, tmp_path).kept == len(KEYS)
    assert versions(kv) == saved


def test_clocks_far_behind_are_reported_and_a_later_restore_raises_the_versions(
    saved, tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr(ring_writes, "CATCH_UP_SECONDS", 1.0)
    with Ring(3, seed=2) as other:
        assert backup.restore(other[0], tmp_path).written == len(KEYS)
        assert caplog.text.count("lower versions") == 1
        other.advance(10)
        assert backup.restore(other[0], tmp_path).kept == len(KEYS)
        assert are_above(versions(other[0]), saved)
