"""Restores: nothing that a ring has is lost by one, and what comes back is what was there.

Backups, restores, exports and imports leave locks alone.

A restore does not lower the versions of atomic keys.

Backup, restore and verify, again and again: random changes, and no difference.

Fifty cycles: ten for each seed. The source is a simulated ring, so that a seed is the same run
everywhere. A model in the test says what each key has to hold.
"""

from __future__ import annotations

import io
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from dynamokv import BackupError, Indeterminate, NoSnapshot, Overloaded, backup
from dynamokv.backup.catalog import MARKS, Catalog
from dynamokv.backup.targets import DirectoryTarget
from dynamokv.bulk import atomic_writes, ring_rows, ring_writes, snapshot_rows
from dynamokv.bulk.pace import Pacer
from dynamokv.bulk.ring_writes import RingWrites
from dynamokv.import_export.exports import FORMATS
from dynamokv.records.keys import LEASE_BUCKET, atomic_name
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.protocol.extensions.paxos.requests import delete, read, write
from tests.support.handles import session_of
from tests.support.soak import SOAK


@pytest.fixture
def place(kv: Any, tmp_path: Path) -> Path:
    """A backup with some of everything."""
    kv.batch_put({f"key-{number}": number for number in range(20)})
    kv.bucket("carts").put(b"\xff", {"tea"})
    kv.put("session", "ada", ttl=100)
    context = kv.read("twins").context
    kv.put("twins", "old", context=context)
    kv.put("twins", "new", context=context)
    context = kv.read("hidden").context
    kv.put("hidden", "older", context=context)
    kv.delete("hidden", context=context)
    kv.put("gone", 1)
    kv.delete("gone")
    kv.atomic("stock").put("pens", 7)
    kv.atomic().put("leader", ["ada"], ttl=100)
    backup.create(kv, tmp_path, share=1)
    return tmp_path


@pytest.fixture
def other() -> Iterator[Ring]:
    """Another ring, with more members and partitions."""
    with Ring(5, seed=9, partitions=64) as found:
        yield found


@pytest.mark.slow
def test_all_kinds_of_keys_return(place: Path, other: Ring) -> None:
    kv = other.client()
    assert backup.restore(kv, place)[1:] == (26, 0, 0)
    assert {key: kv.get(key) for key in kv.keys("key-")} == {f"key-{it}": it for it in range(20)}
    assert kv.bucket("carts").get(b"\xff") == {"tea"}
    assert kv.read("twins").values == ["new", "old"]
    assert kv.get("gone") is None
    assert kv.atomic("stock").get("pens") == 7
    assert kv.atomic("stock").incr("pens") == 8
    assert kv.atomic().get("leader") == ["ada"]


@pytest.mark.slow
def test_a_delete_still_hides_its_older_sibling(place: Path, other: Ring) -> None:
    kv = other.client()
    backup.restore(kv, place)
    entry = kv.read("hidden")
    assert entry.values == ["older"]
    assert not entry.exists
    assert "hidden" not in list(kv)


@pytest.mark.slow
def test_an_expiry_stays_at_its_moment(kv: Any, place: Path, other: Ring) -> None:
    """The clocks of both rings begin at the same time."""
    other.advance(60)
    restored = other.client()
    backup.restore(restored, place)
    assert restored.read("session").ttl == pytest.approx(40, abs=5)
    assert restored.atomic().read("leader").ttl == pytest.approx(40, abs=5)
    other.advance(60)
    assert restored.get("session") is None


@pytest.mark.slow
def test_what_has_expired_is_left_out(place: Path, other: Ring) -> None:
    other.advance(200)
    assert backup.restore(other.client(), place)[1:] == (24, 0, 2)


@pytest.mark.slow
def test_keys_that_a_ring_has_stay(place: Path, other: Ring) -> None:
    kv = other.client()
    kv.put("key-1", "mine")
    kv.put("mine", "mine")
    kv.atomic("stock").put("pens", 1)
    assert backup.restore(kv, place, keep_existing=True)[1:] == (24, 2, 0)
    assert (kv["key-1"], kv["key-2"], kv["mine"]) == ("mine", 2, "mine")
    assert kv.atomic("stock").get("pens") == 1


@pytest.mark.slow
def test_they_are_replaced_on_request(place: Path, other: Ring) -> None:
    kv = other.client()
    kv.put("key-1", "mine")
    kv.put("mine", "mine")
    kv.atomic("stock").put("pens", 1)
    assert backup.restore(kv, place, overwrite=True)[1:] == (26, 0, 0)
    assert kv.read("key-1").values == [1]
    assert kv["mine"] == "mine"
    assert kv.atomic("stock").get("pens") == 7


@pytest.mark.slow
def test_a_restore_can_be_repeated(place: Path, other: Ring) -> None:
    kv = other.client()
    backup.restore(kv, place)
    assert backup.restore(kv, place, keep_existing=True)[1:] == (0, 26, 0)
    assert backup.restore(kv, place, overwrite=True)[1:] == (26, 0, 0)
    assert kv.read("twins").values == ["new", "old"]


@pytest.mark.slow
def test_a_key_with_a_part_of_its_siblings_is_kept(place, other) -> None:
    """The application's choice of a sibling was taken for an interrupted restore, and replaced."""
    kv = other.client()
    kv.put("twins", "old")
    kv.put("hidden", "older")
    assert backup.restore(kv, place, keep_existing=True)[1:] == (24, 2, 0)
    assert (kv.get("twins"), kv.get("hidden")) == ("old", "older")
    backup.restore(kv, place, overwrite=True)
    assert kv.read("twins").values == ["new", "old"]
    assert not kv.read("hidden").exists


@pytest.mark.slow
def test_a_retry_completes_the_siblings_that_it_has_begun(place, other, monkeypatch) -> None:
    check = ring_writes._check

    def fail_once(reply):
        monkeypatch.setattr(ring_writes, "_check", check)
        raise Indeterminate(2, 1, {}, "no answer")

    monkeypatch.setattr(ring_writes, "_check", fail_once)
    backup.restore(kv := other.client(), place)
    assert kv.read("twins").values == ["new", "old"]


@pytest.mark.slow
def test_a_write_in_between_is_not_lost(kv: Any, other: Ring) -> None:
    """An application writes a key after the restore has looked, and before it writes."""
    kv.put("key", "from the backup")
    (record,) = kv._run(_records(b"\0key"))
    restored = other.client()

    class Interfering(Pacer):
        def run(self, call: Callable[[], Any]) -> Any:
            steps, reply = call(), None
            while True:
                try:
                    requests = steps.send(reply)
                except StopIteration as done:
                    return done.value
                if type(requests[0]) is m.PutRequest:
                    other[2].put("key", "newer")
                reply = session_of(restored).call_all(requests)

    writes = RingWrites(restored, Interfering(restored, 1), overwrite=False)
    writes.add(b"\0key", record)
    writes.flush()
    assert set(restored.read("key").values) == {"newer", "from the backup"}


def _records(*names: bytes) -> Any:
    reply = yield m.GetRequest(0, 0, 5000, 0, False, list(names))
    return reply.records


def test_an_overloaded_ring_is_asked_again(kv: Any) -> None:
    waits: list[float] = []
    tries = iter([Overloaded("busy"), Overloaded("busy"), None])

    def call() -> Any:
        if error := next(tries):
            raise error
        return (yield from _records(b"\0key"))

    assert Pacer(kv, 1, waits.append).run(call) == [b""]
    assert waits == [0.1, 0.2]


@pytest.mark.slow
def test_it_gives_up_after_two_minutes(ring: Ring, kv: Any) -> None:
    def call() -> Any:
        raise Overloaded("busy")
        yield

    with pytest.raises(Overloaded, match="busy"):
        Pacer(kv, 1, ring.advance).run(call)
    assert 110 < ring.seconds < 130


@pytest.mark.slow
def test_it_says_once_why_it_waits(ring: Ring, kv: Any, caplog: pytest.LogCaptureFixture) -> None:
    def call() -> Any:
        raise Overloaded("the memory is full")
        yield

    with pytest.raises(Overloaded):
        Pacer(kv, 1, ring.advance).run(call)
    assert caplog.text.count("retrying") == 1
    assert "retrying for up to 114 s more: the memory is full" in caplog.text


@pytest.mark.slow
def test_a_backup_is_chosen_by_name(kv: Any, place: Path, other: Ring) -> None:
    first = backup.verify(place)[0]
    kv.put("key-1", "later")
    second = backup.create(kv, place, share=1).name
    restored = other.client()
    assert backup.restore(restored, place, name=first).name == first
    assert restored["key-1"] == 1
    assert backup.restore(restored, place, overwrite=True).name == second
    assert restored["key-1"] == "later"
    with pytest.raises(BackupError, match=f"'x' .* are {first}, {second}"):
        backup.restore(restored, place, name="x")


def lone_ring(seed: int, **settings: Any) -> Ring:
    return Ring(1, seed=seed, partitions=2, **settings)


def back_up(ring: Ring, place: Path, value: str) -> str:
    ring[0].atomic("users").batch_put({"ada": value, "bob": value})
    return backup.create(ring[0], place, share=1).name


@pytest.mark.slow
@pytest.mark.parametrize("cluster", ["dynamokv", "staging"])
def test_the_backup_of_another_ring_is_not_taken_for_the_latest(tmp_path, cluster) -> None:
    """Staging had made the last backup, and a restore wrote its keys over production's."""
    with lone_ring(1) as live, lone_ring(2, cluster=cluster) as staging, lone_ring(3) as new:
        own, other = back_up(live, tmp_path, "real"), back_up(staging, tmp_path, "fake")
        users = live[0].atomic("users")
        users["ada"] = "harmed"
        with pytest.raises(BackupError, match=f"--name.*{other}.*{own}"):
            backup.restore(live[0], tmp_path, bucket="users", exact=True)
        assert users["bob"] == "real"
        backup.restore(live[0], tmp_path, name=own, exact=True)
        assert users["ada"] == "real"

        own = back_up(live, tmp_path, "real")
        assert backup.restore(live[0], tmp_path, exact=True).name == own
        with pytest.raises(BackupError, match=f"--name.*{own}.*{other}"):
            backup.restore(new[0], tmp_path)
        with pytest.raises(BackupError, match="--name"):
            backup.verify(tmp_path)


@pytest.mark.slow
@pytest.mark.parametrize("cluster", ["dynamokv", "staging"])
def test_only_a_ring_of_the_same_name_succeeds_another(tmp_path, cluster) -> None:
    with lone_ring(1) as lost, lone_ring(2, cluster=cluster) as anew, lone_ring(3) as drill:
        back_up(lost, tmp_path, "old")
        latest = back_up(anew, tmp_path, "new")
        if cluster == "dynamokv":
            assert backup.restore(drill[0], tmp_path).name == latest
        else:
            with pytest.raises(BackupError, match="'staging'"):
                backup.restore(drill[0], tmp_path)


@pytest.mark.slow
def test_a_backup_without_a_snapshot_is_not_replaced_by_another_rings(tmp_path) -> None:
    with lone_ring(1) as live, lone_ring(2) as staging:
        own, _ = back_up(live, tmp_path, "real"), back_up(staging, tmp_path, "fake")
        torn = back_up(live, tmp_path, "later")
        manifest = Catalog(DirectoryTarget(tmp_path, writes=False)).manifest(torn)
        manifest.table[-1] = MARKS[False]
        (tmp_path / torn / "manifest").write_bytes(manifest.encoded())
        with pytest.raises(NoSnapshot, match=f"--name {own}"):
            backup.restore(live[0], tmp_path, overwrite=True)


def test_a_place_without_backups_says_so(kv: Any, tmp_path: Path) -> None:
    with pytest.raises(BackupError, match="there is no backup in this location: create one"):
        backup.restore(kv, tmp_path)
    with pytest.raises(BackupError, match="there is no such directory"):
        backup.restore(kv, tmp_path / "nowhere")
    assert not (tmp_path / "nowhere").exists()


HELD, RELEASED = (atomic_name(LEASE_BUCKET.encode(), key) for key in (b"held", b"released"))


@pytest.fixture
def locked(kv):
    """A ring with two leases, and two keys that are none."""
    for name in (HELD, RELEASED):
        assert session_of(kv).call(write(names=[name], ttl_ms=60_000)).applied
    kv.atomic("stock").put("pens", 7)
    kv.put("key", 1)
    return kv


def test_backups_and_exports_contain_no_locks(locked, tmp_path):
    assert backup.create(locked, tmp_path, share=1).keys == 2
    assert backup.export_to(locked, io.BytesIO(), share=1) == 2


@pytest.mark.sampled
@pytest.mark.parametrize("overwrite", [False, True])
@pytest.mark.parametrize("form", ["backup", *FORMATS])
def test_locks_in_files_of_an_earlier_release_are_skipped(locked, tmp_path, form, overwrite):
    file, call = io.BytesIO(), session_of(locked).call
    with pytest.MonkeyPatch.context() as earlier_release:
        earlier_release.setattr(ring_rows, "is_transient_row", lambda _: False)
        earlier_release.setattr(snapshot_rows, "is_transient_row", lambda _: False)
        assert backup.create(locked, tmp_path, share=1).keys == 4
        if form in FORMATS:
            assert backup.export_to(locked, file, format=form, share=1) == 4
    renewed = call(write(names=[HELD], ttl_ms=600_000))
    call(delete(names=[RELEASED]))
    if form in FORMATS:
        file.seek(0)
        done = backup.import_from(locked, file, format=form, overwrite=overwrite)
    else:
        done = backup.restore(locked, tmp_path, overwrite=overwrite, keep_existing=not overwrite)
    assert done.written + done.kept == 2
    held = call(read(names=[HELD]))
    assert (held.applied, held.version) == (True, renewed.version)
    assert held.expires_ms == pytest.approx(renewed.expires_ms, abs=1)
    assert not call(read(names=[RELEASED])).applied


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


@pytest.mark.slow
def test_versions_rise_in_a_ring_whose_clocks_are_behind(saved, tmp_path, caplog):
    with Ring(3, seed=2) as other:
        assert backup.restore(other[0], tmp_path)[1:] == (len(KEYS), 0, 0)
        assert are_above(versions(other[0]), saved)
    assert "lower versions" not in caplog.text


@pytest.mark.slow
def test_an_overwriting_restore_does_not_bring_back_an_old_version(kv, saved, tmp_path):
    for key in KEYS:
        kv.atomic("stock").incr(key)
    latest = versions(kv)
    backup.restore(kv, tmp_path, overwrite=True)
    assert are_above(versions(kv), latest)
    assert not kv.atomic("stock").compare_and_set(KEYS[0], 0, version=saved[0])


def test_unchanged_keys_keep_their_versions(kv, saved, tmp_path):
    assert backup.restore(kv, tmp_path, keep_existing=True).kept == len(KEYS)
    assert versions(kv) == saved


@pytest.mark.slow
def test_clocks_far_behind_are_reported_and_a_later_restore_raises_the_versions(
    saved, tmp_path, monkeypatch, caplog
):
    monkeypatch.setattr(atomic_writes, "CATCH_UP_SECONDS", 1.0)
    with Ring(3, seed=2) as other:
        assert backup.restore(other[0], tmp_path).written == len(KEYS)
        assert caplog.text.count("lower versions") == 1
        other.advance(10)
        assert backup.restore(other[0], tmp_path, keep_existing=True).kept == len(KEYS)
        assert are_above(versions(other[0]), saved)


CYCLES: Final = 10
CHANGES: Final = 60
CYCLE_KEYS: Final = [f"key-{number}" for number in range(150)]
FAR: Final = 1e9
"""A time to live, in seconds, that no run reaches."""


class Interrupted(Exception):
    """The backup ends here."""


class Model:
    """A ring with random content, and what each of its keys has to hold: siblings newest first, or
    the value of an atomic key."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.ring = Ring(3, seed=seed, partitions=16)
        self.kv = self.ring.client()
        self.plain: dict[str, list[Any]] = {}
        self.atomic: dict[str, int] = {}

    def change(self) -> None:
        """Make one random change."""
        chance, key = self.random, self.random.choice(CYCLE_KEYS)
        value = chance.randbytes(chance.randrange(200))
        kind = chance.randrange(10)
        if kind < 5:
            self.kv.put(key, value, ttl=FAR if kind == 0 else None)
            self.plain[key] = [value]
        elif kind == 5:
            context = self.kv.read(key).context
            others = [chance.randrange(99), value]
            for one in others:
                self.kv.put(key, one, context=context)
            self.plain[key] = others[::-1]
        elif kind < 8:
            self.kv.delete(key)
            self.plain.pop(key, None)
        elif kind == 8:
            self.atomic[key] = self.kv.atomic("counts").incr(key, 3)
        else:
            self.kv.atomic("counts").delete(key)
            self.atomic.pop(key, None)

    def assert_same(self, kv: Any) -> None:
        """Each key of this ring holds what the model says, and there are no others."""
        assert set(kv.keys()) == set(self.plain)
        for key, values in self.plain.items():
            assert kv.read(key).values == values, key
        counts = kv.atomic("counts")
        assert {key: counts.get(key) for key in counts} == self.atomic


def interrupt(progress: backup.Progress) -> None:
    if progress.copied:
        raise Interrupted


@pytest.mark.slow
@pytest.mark.usefixtures("small_files")
@pytest.mark.parametrize("seed", range(2 * SOAK))
def test_a_restored_ring_is_the_same(seed: int, tmp_path: Path) -> None:
    model, cycles = Model(seed), 0
    for _ in range(CYCLES):
        for _ in range(CHANGES):
            model.change()
        if model.random.random() < 0.3:
            with pytest.raises(Interrupted):
                backup.create(model.kv, tmp_path, share=1, progress=interrupt)
        made = backup.create(model.kv, tmp_path, share=1, keep=model.random.randint(1, 4))
        assert made.keys == len(model.plain) + len(model.atomic)
        assert backup.verify(tmp_path) == (made.name, made.keys)
        with Ring(model.random.randint(1, 3), seed=seed, partitions=2**seed) as other:
            done = backup.restore(other[0], tmp_path)
            assert done == (made.name, made.keys, 0, 0)
            model.assert_same(other[0])
        cycles += 1
    assert cycles == CYCLES
    model.ring.close()
