"""The backups, exports and adapters' values of every release that has them are read whole."""

from contextlib import contextmanager

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.backup.reader import open_backup
from dynamokv.bulk.selection import Selection
from dynamokv.records.keys import split_name
from tests.upgrade.cases import releases
from tests.upgrade.programs import adapters, contents
from tests.upgrade.programs.adapters import ADAPTERS
from tests.upgrade.programs.contents import KINDS, PRESENT_KINDS, Siblings
from tests.upgrade.releases import PREVIOUS, since
from tests.upgrade.rings import Ring
from tests.waiting import SECONDS

WITH_BACKUPS = since("0.1.0b")


@contextmanager
def empty_ring():
    """With another number of partitions than the ring that was saved."""
    with dynamokv.join("127.0.0.1:0", partitions=4, request_timeout=SECONDS) as kv:
        yield kv


def buckets_in(place):
    """Those of the application, in the latest backup."""
    with open_backup(place) as reader:
        buckets = {split_name(it)[0] for it in reader.names(Selection())}
    return [it for it in buckets if it == b"dynamokv.cached" or not it.startswith(b"dynamokv.")]


def filled_member(release, folder, kinds, **settings):
    ring = Ring(folder, request_timeout=SECONDS, **settings).found(release, 1)
    ring.members[0].run(contents.write, kinds)
    return ring


@releases(WITH_BACKUPS, always=WITH_BACKUPS)
def test_a_backup_is_restored_and_an_export_imported(old, tmp_path):
    kinds = old.has(KINDS)
    (address,) = filled_member(old, tmp_path, kinds).seeds
    old.command("backup", address, tmp_path / "backups")
    old.command("export", address, tmp_path / "export.jsonl")

    with empty_ring() as kv:
        backup.restore(kv, tmp_path / "backups")
        contents.check(kv, kinds)
        contents.use(kv, kinds)
    with empty_ring() as kv:
        for bucket in buckets_in(tmp_path / "backups"):
            backup.restore(kv, tmp_path / "backups", bucket=bucket)
        contents.check(kv, kinds)
    if old.name not in since("0.5.0"):  # they exported one value of each key
        kinds = [it for it in kinds if type(it) is not Siblings]
    with empty_ring() as kv, (tmp_path / "export.jsonl").open("rb") as file:
        backup.import_from(kv, file)
        contents.check(kv, kinds)


@releases(WITH_BACKUPS, always=["0.1.0b", "0.7.0"])
def test_a_backup_builds_on_one_from_before_the_upgrade(old, new, tmp_path):
    kinds, backups = old.has(KINDS), tmp_path / "backups"
    ring = filled_member(old, tmp_path, kinds)
    old.command("backup", *ring.seeds, backups)
    ring.stop()
    ring.start(new, 0).put("later", 1)
    with dynamokv.connect(ring.seeds) as client:
        made = backup.create(client, backups)
    assert 0 < made.read < made.keys / 2
    for found, later in zip(backup.find(backups), [None, 1], strict=True):
        with empty_ring() as kv:
            backup.restore(kv, backups, name=found.name)
            contents.check(kv, kinds)
            assert kv.get("later") == later


@pytest.mark.program
def test_the_previous_release_restores_what_was_saved_while_the_way_back_was_open(
    old, new, tmp_path
):
    (address,) = filled_member(new, tmp_path, PRESENT_KINDS, rollback_to=PREVIOUS).seeds
    new.command("backup", address, tmp_path / "backups")
    ring = Ring(tmp_path / "restored").found(old, 1)
    old.command("restore", *ring.seeds, tmp_path / "backups")
    ring.members[0].run(contents.check, PRESENT_KINDS)


@releases(WITH_BACKUPS, always=["0.1.0b", "0.1.0", PREVIOUS])
def test_the_adapters_read_and_change_their_earlier_values(old, new, tmp_path):
    kinds = old.has(ADAPTERS)
    ring = filled_member(old, tmp_path, kinds)
    ring.kill()
    member = ring.start(new, 0)
    member.run(contents.check, kinds)
    member.run(adapters.use, kinds)
