"""Incremental backups: what is there is not copied again, and what is damaged is.

Members join and leave while a ring is backed up and restored.
"""

from __future__ import annotations

import errno
from pathlib import Path
from typing import Any

import pytest

from dynamokv import BackupDamaged, BackupError, DiskFull, UsageError, backup
from dynamokv.backup import earlier, reader, targets
from dynamokv.backup.catalog import Catalog
from dynamokv.backup.pruning import prune
from dynamokv.backup.targets import open_target
from dynamokv.bulk import ring_writes
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_rows import RingRows
from dynamokv.bulk.ring_writes import RingWrites
from dynamokv.causality.vector_clock import KeyState, Version
from dynamokv.protocol.base.effects import Received
from dynamokv.protocol.coordinator import agreed_pages
from dynamokv.records import record as records
from dynamokv.records.keys import name_of
from dynamokv.storage.files import RealFiles
from dynamokv.testing.ring import Ring
from dynamokv.wire import messages as m
from tests.support.handles import scope_of

KEYS = [f"key-{number}" for number in range(300)]


class Interrupted(Exception):
    """The backup ends here."""


def create(kv: Any, place: Path, **options: Any) -> backup.Summary:
    return backup.create(kv, place, share=1, **options)


def files(place: Path, kind: str = "") -> list[Path]:
    return sorted(path for path in place.glob(f"*/*{kind}") if path.is_file())


@pytest.fixture
def filled(kv: Any, small_files: None) -> Any:
    kv.batch_put({key: f"{key} is here" for key in KEYS})
    return kv


@pytest.mark.slow
def test_unchanged_keys_are_not_copied_again(filled: Any, tmp_path: Path) -> None:
    first = create(filled, tmp_path)
    assert (first.keys, first.read) == (300, 300)
    filled.put("key-7", "new")
    filled.delete("key-8")
    second = create(filled, tmp_path)
    assert (second.keys, second.read) == (299, 1)
    assert second.copied < first.copied
    assert sum(it.stat().st_size for it in (tmp_path / second.name).glob("*.data")) < 200
    assert second.name > first.name


@pytest.mark.slow
def test_an_extended_expiry_costs_no_copy(filled: Any, tmp_path: Path) -> None:
    filled.put("session", 1, ttl=60)
    create(filled, tmp_path)
    filled.extend("session", 6000)
    assert create(filled, tmp_path).read == 0
    with Ring(1) as other:
        backup.restore(other[0], tmp_path)
        assert other[0].read("session").ttl == pytest.approx(6000, abs=60)


def test_a_sibling_that_was_evicted_since_the_last_backup_is_not_restored(tmp_path: Path) -> None:
    """Its tombstone has its dot, so the earlier copy was kept, and lost its expiry too."""
    with Ring(1) as ring, Ring(1) as other:
        context = ring[0].read("key").context
        ring[0].put("key", "evicted", context=context, ttl=60)
        ring[0].put("key", "newer", context=context)
        create(ring[0], tmp_path)
        [member] = ring.cluster.running.values()
        row = member.state.ring.locate(name_of(b"", b"key"))[0]
        (older, newer), known = records.decode(member.engine.get(row))
        evicted = records.encode(KeyState((Version(older.dot, b"", True), newer), known))
        repair = m.Replicate(0, member.state.ring.version, 0, [row], [evicted], m.REPAIR)
        member.feed(Received(member.state.node_id, repair))
        ring.advance(0.1)
        assert list(ring[0].read("key").values) == ["newer"]
        create(ring[0], tmp_path)
        backup.restore(other[0], tmp_path)
        assert list(other[0].read("key").values) == ["newer"]


@pytest.mark.slow
def test_an_interrupted_backup_is_taken_over(filled: Any, tmp_path: Path) -> None:
    def interrupt(progress: backup.Progress) -> None:
        if progress.keys >= 150:
            raise Interrupted

    with pytest.raises(Interrupted):
        create(filled, tmp_path, progress=interrupt)
    with pytest.raises(BackupError, match="in this location, only an unfinished backup"):
        backup.verify(tmp_path)
    filled.put("key-7", "new")
    made = create(filled, tmp_path)
    assert made.keys == 300
    assert 0 < made.read < 200
    assert backup.verify(tmp_path)[1] == 300
    # Of the interrupted one, only the data is left.
    old = [path.parent.name for path in files(tmp_path, ".list")]
    assert set(old) == {made.name}


def test_a_backup_deletes_the_temporary_files_of_backups_and_no_others(kv, tmp_path) -> None:
    own, foreign = tmp_path / "20010101T000000Z" / "000001.data.tmp", tmp_path / "db" / "dump.tmp"
    for path in (own, foreign):
        path.parent.mkdir()
        path.write_text("dynamokv, half")
    (foreign.parent / "latest").symlink_to("nowhere")
    create(kv, tmp_path)
    assert not own.parent.exists()
    assert foreign.read_text() == "dynamokv, half"


@pytest.mark.slow
def test_only_so_many_backups_are_kept(filled: Any, tmp_path: Path) -> None:
    (tmp_path / "notes").mkdir()
    (tmp_path / "notes" / "mine.txt").write_text("stays")
    names = []
    for number in range(5):
        filled.put("key-7", number)
        made = create(filled, tmp_path, keep=2)
        names.append(made.name)
        assert made.pruned == names[-3:-2]
    assert Catalog(open_target(tmp_path)).finished == names[-2:]
    for name in names[-2:]:
        assert backup.verify(tmp_path, name=name) == (name, 300)
    assert (tmp_path / "notes" / "mine.txt").read_text() == "stays"
    needed = {
        name for it in names[-2:] for name in Catalog(open_target(tmp_path)).manifest(it).sizes
    }
    found = {path.relative_to(tmp_path).as_posix() for path in files(tmp_path)}
    assert found == {*needed, *(f"{name}/manifest" for name in names[-2:]), "notes/mine.txt"}


@pytest.mark.slow
def test_a_manifest_is_gone_for_good_before_its_data(
    filled: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """After a power cut, what was not synced may be back."""
    create(filled, tmp_path)
    old = set(files(tmp_path))
    seen: list[set[Path]] = []

    def look(_: object, path: Path) -> None:
        seen.append(old & set(files(tmp_path)))

    monkeypatch.setattr(RealFiles, "sync_dir", look)
    filled.batch_put(dict.fromkeys(KEYS, "all are new"))
    create(filled, tmp_path, keep=1)
    assert {path for path in old if path.name != "manifest"} in seen


@pytest.mark.slow
def test_the_space_of_old_data_is_freed(filled: Any, tmp_path: Path) -> None:
    """A data file with one value that is still needed would stay for ever."""
    create(filled, tmp_path)
    first = set(files(tmp_path, ".data"))
    for round in range(2):
        filled.batch_put({key: f"{key} has changed {round}" for key in KEYS[5:]})
        create(filled, tmp_path, keep=1)
    assert not first & set(files(tmp_path, ".data"))
    assert backup.verify(tmp_path)[1] == 300


@pytest.mark.slow
def test_a_backup_refers_to_fewer_others_than_a_restore_caches(kv, tmp_path, monkeypatch) -> None:
    assert 2 * earlier.REFERRED_MAX <= reader.FRAMES_CACHED
    monkeypatch.setattr(earlier, "REFERRED_MAX", 4)
    kv.batch_put(dict.fromkeys(KEYS, "from the first backup"))
    create(kv, tmp_path)
    for number in range(12):
        kv.put(f"new-{number}", number)
        assert create(kv, tmp_path, keep=1).read < 12, "the largest backup is not copied again"
        assert len({path.parent for path in files(tmp_path, ".data")}) <= 4 + 1
    assert backup.verify(tmp_path)[1] == len(KEYS) + 12
    assert [create(kv, tmp_path).read for _ in range(2)][1] == 0


@pytest.mark.parametrize("kind", ["data", "list", "manifest"])
@pytest.mark.parametrize("harm", ["flip", "cut", "delete"])
@pytest.mark.slow
def test_damage_is_found_and_repaired(filled: Any, tmp_path: Path, kind: str, harm: str) -> None:
    """Each file, in turn. Without the damaged file, a new backup has all keys again."""
    made = create(filled, tmp_path)
    path = files(tmp_path, kind)[0]
    content = path.read_bytes()
    if harm == "delete":
        path.unlink()
    else:
        middle = len(content) // 2
        flipped = content[:middle] + bytes((content[middle] ^ 1,)) + content[middle + 1 :]
        path.write_bytes(flipped if harm == "flip" else content[:-5])
    name = path.relative_to(tmp_path).as_posix()
    expected = "only an unfinished backup" if (kind, harm) == ("manifest", "delete") else name
    with pytest.raises(BackupError, match=expected) as caught:
        backup.verify(tmp_path, name=made.name)
    assert harm == "delete" or type(caught.value) is BackupDamaged
    path.unlink(missing_ok=True)
    again = create(filled, tmp_path, keep=1)
    assert again.keys == 300
    assert again.read < 300
    assert backup.verify(tmp_path) == (again.name, 300)


@pytest.mark.slow
@pytest.mark.parametrize("changed", [[], KEYS[::7]])
def test_a_backup_refers_to_no_damaged_data(filled: Any, tmp_path: Path, changed: list) -> None:
    """It succeeded without a look at the file, and deleted the older backups."""
    create(filled, tmp_path)
    path = files(tmp_path, "data")[0]
    content = path.read_bytes()
    path.write_bytes(content[:-1] + bytes((content[-1] ^ 1,)))
    filled.batch_put(dict.fromkeys(changed, "new"))
    made = create(filled, tmp_path, keep=1)
    assert len(changed) < made.read < 300
    assert (backup.verify(tmp_path), path.exists()) == ((made.name, 300), False)


@pytest.mark.slow
def test_a_backup_that_lacks_a_file_displaces_no_whole_one(filled: Any, tmp_path: Path) -> None:
    whole, broken = (create(filled, tmp_path).name for _ in range(2))
    (tmp_path / broken / "000001.list").unlink()
    assert create(filled, tmp_path, keep=2).pruned == []
    assert create(filled, tmp_path, keep=2).pruned == [whole, broken]


@pytest.mark.slow
def test_a_ring_that_has_started_anew_deletes_no_backup_of_the_old(filled, tmp_path) -> None:
    old = create(filled, tmp_path)
    with Ring(1, seed=1) as empty:
        first = create(empty[0], tmp_path, keep=1)
        assert (first.pruned, create(empty[0], tmp_path, keep=1).pruned) == ([], [first.name])
    assert backup.verify(tmp_path, name=old.name) == (old.name, 300)


def test_a_backup_whose_own_files_vanish_fails(filled: Any, tmp_path: Path) -> None:
    """To another backup in the same object store, they look like those of an interrupted one."""

    def delete(_: object) -> None:
        for path in files(tmp_path, ".list"):
            path.write_bytes(b"of another backup that began in the same second")

    # The second text is for a file that is replaced before it has been read back.
    with pytest.raises(BackupDamaged, match=r"run one backup at a time|differs from what was"):
        create(filled, tmp_path, progress=delete)
    assert backup.find(tmp_path) == []


def test_pruning_spares_a_later_backup_that_is_still_running(filled: Any, tmp_path: Path) -> None:
    first, running = create(filled, tmp_path).name, create(filled, tmp_path).name
    (tmp_path / running / "manifest").unlink()
    before = files(tmp_path)
    assert prune(Catalog(open_target(tmp_path)), first, keep=1) == []
    assert files(tmp_path) == before


def test_damage_that_is_left_out_is_logged(
    filled: Any, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    create(filled, tmp_path)
    path = files(tmp_path, ".list")[0]
    path.write_bytes(b"nonsense")
    assert create(filled, tmp_path).keys == 300
    assert [record.levelname for record in caplog.records] == ["WARNING"]
    assert path.name in caplog.text


@pytest.mark.slow
def test_a_damaged_manifest_stops_the_pruning_only(filled: Any, tmp_path: Path) -> None:
    """What its backup needs is unknown, so nothing may go. The message says what to delete."""
    create(filled, tmp_path)
    (path,) = files(tmp_path, "manifest")
    path.write_bytes(b"nonsense")
    with pytest.raises(BackupDamaged, match=r"is complete, but .*/manifest is damaged"):
        create(filled, tmp_path, keep=5)
    assert backup.verify(tmp_path)[1] == 300


@pytest.mark.slow
def test_another_ring_copies_all(filled: Any, tmp_path: Path) -> None:
    """Its keys have another order, and its dots are others."""
    create(filled, tmp_path)
    with Ring(1, seed=1) as other:
        backup.restore(other[0], tmp_path)
        made = create(other[0], tmp_path)
    assert (made.keys, made.read) == (300, 300)
    assert backup.verify(tmp_path) == (made.name, 300)


def test_one_backup_at_a_time(filled: Any, tmp_path: Path) -> None:
    def second(_: object) -> None:
        create(filled, tmp_path)

    with pytest.raises(BackupError, match=r"another backup to .* is running: wait until"):
        create(filled, tmp_path, progress=second)


def test_files_that_vanish_meanwhile_are_missed(filled: Any, tmp_path: Path) -> None:
    """Nothing locks an object store. A backup that lost files to another one must not count."""
    create(filled, tmp_path)

    def delete(_: object) -> None:
        for path in files(tmp_path, ".data"):
            path.unlink()

    # The second text is for a file that is replaced before it has been read back.
    with pytest.raises(BackupDamaged, match=r"run one backup at a time|differs from what was"):
        create(filled, tmp_path, progress=delete)


@pytest.mark.slow
def test_a_full_disk_is_named(filled: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def write(*_: object) -> None:
        raise OSError(errno.ENOSPC, "full")

    with monkeypatch.context() as patch:
        patch.setattr(targets, "write_file", write)
        with pytest.raises(DiskFull, match="run the backup again"):
            create(filled, tmp_path)
    assert create(filled, tmp_path).keys == 300


def test_a_place_that_cannot_be_written_is_named(kv: Any, tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(BackupError, match=r"file/x cannot be written: Not a directory; check"):
        create(kv, tmp_path / "file" / "x")


def test_an_empty_ring_has_a_backup(kv: Any, tmp_path: Path) -> None:
    made = create(kv, tmp_path / "new" / "folder")
    assert backup.verify(tmp_path / "new" / "folder") == (made.name, 0)


@pytest.mark.slow
def test_progress_is_told(filled: Any, tmp_path: Path) -> None:
    told: list[backup.Progress] = []
    made = create(filled, tmp_path, progress=told.append)
    parts = [progress.done for progress in told]
    assert len(parts) > 1
    assert parts == sorted(parts)
    assert told[-1] == (1.0, 300, made.copied)


@pytest.mark.sampled
@pytest.mark.parametrize("keep", [0, -1, 1.5, True, "3"])
def test_keep_is_a_number(kv: Any, tmp_path: Path, keep: Any) -> None:
    with pytest.raises(UsageError, match="keep must be the number of backups"):
        create(kv, tmp_path, keep=keep)


@pytest.mark.sampled
@pytest.mark.parametrize("share", [0, 1.5, -1, True, "all", float("nan")])
def test_share_is_a_part(kv: Any, tmp_path: Path, share: Any) -> None:
    with pytest.raises(UsageError, match=r"share .* must be above 0"):
        backup.create(kv, tmp_path, share=share)


@pytest.mark.slow
def test_a_backup_waits_for_members_that_return(ring: Ring, filled: Any, tmp_path: Path) -> None:
    """Two of three members restart at once: no quorum for a while."""
    waits: list[float] = []

    def sleep(seconds: float) -> None:
        waits.append(seconds)
        if len(waits) == 3:
            ring.heal()

    ring.crash("n1")
    ring.crash("n2")
    rows = RingRows(filled, Pacer(filled, 1, sleep))
    assert sum(len(page) for page in rows.pages()) == 300
    assert len(waits) >= 3
    assert waits == sorted(waits)


@pytest.mark.slow
def test_reads_of_merged_pages_leave_the_rest_of_the_time(filled: Any, monkeypatch: Any) -> None:
    """Such a page does not say whether its member is busy."""
    monkeypatch.setattr(agreed_pages, "roots_of", lambda *_: {})
    waits: list[float] = []
    rows = RingRows(filled, Pacer(filled, 0.25, waits.append))
    (page, *_) = [page[:10] for page in rows.pages() if page]
    assert waits == []
    clock = scope_of(filled).clock
    began = clock.monotonic()
    assert len(rows.records(page)) == len(page)
    assert waits == [pytest.approx(3 * (clock.monotonic() - began))]


MOVING_KEYS = {f"key-{number}": number for number in range(2000)}


class Changes:
    """At each progress, one member joins, and another one leaves."""

    def __init__(self, ring: Ring) -> None:
        self.count = 0
        self._ring = ring

    def __call__(self, _: object) -> None:
        if self.count < 3:
            self.count += 1
            self._ring.add()
            self._ring[0].leave()


@pytest.mark.slow
def test_a_backup_has_all_keys_nevertheless(ring: Ring, kv: Any, tmp_path: Path) -> None:
    kv.batch_put(MOVING_KEYS)
    changes = Changes(ring)
    assert backup.create(kv, tmp_path, share=1, progress=changes).keys == len(MOVING_KEYS)
    assert changes.count == 3
    assert backup.create(kv, tmp_path, share=1).read == 0


@pytest.mark.slow
def test_a_restore_writes_all_keys_nevertheless(
    kv: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    kv.batch_put(MOVING_KEYS)
    kv.atomic("stock").put("pens", 7)
    backup.create(kv, tmp_path, share=1)
    monkeypatch.setattr(reader, "KEYS_A_REPORT", 500)
    monkeypatch.setattr(ring_writes, "WRITE_AT_ONCE", 50)
    with Ring(5, seed=3, partitions=64) as other:
        changes, restored = Changes(other), other.client()
        assert backup.restore(restored, tmp_path, progress=changes).written == len(MOVING_KEYS) + 1
        assert changes.count == 3
        assert dict(restored) == MOVING_KEYS


@pytest.mark.parametrize("kind", [m.GetRequest, m.PutRequest])
def test_a_batch_whose_owners_have_changed_is_repeated(kv: Any, kind: type[Any]) -> None:
    """An owner refuses the whole batch then, and nothing was done."""
    refused: list[Any] = []

    class Refusing(Pacer):
        def run(self, call: Any, **options: Any) -> Any:
            def refusing() -> Any:
                steps, reply = call(), None
                while True:
                    try:
                        requests = steps.send(reply)
                    except StopIteration as done:
                        return done.value
                    if type(requests[0]) is kind and not refused:
                        refused.append(requests[0])
                        code = m.FailedCode.REGROUP
                        reply = [m.Failed(0, code, 0, 0, [], "") for _ in requests]
                    else:
                        reply = yield requests

            return super().run(refusing, **options)

    kv.put("key", 1)
    record = kv._run(_record(b"\0key"))
    kv.delete("key")
    writes = RingWrites(kv, Refusing(kv, 1, lambda _: None), overwrite=False)
    writes.add(b"\0key", record)
    writes.flush()
    assert len(refused) == 1
    assert kv.read("key").values == [1]


def _record(name: bytes) -> Any:
    return (yield m.GetRequest(0, 0, 5000, 0, False, [name])).records[0]
