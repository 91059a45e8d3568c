"""A restore takes only what is selected, shows it first, and harms nothing else."""

from __future__ import annotations

import json
import random
from contextlib import nullcontext, suppress
from dataclasses import dataclass
from itertools import count
from uuid import UUID

import pytest

from dynamokv import REPLACE_NOTHING, BackupError, Index, NoSnapshot, UsageError, backup, limits
from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.backup.reader import open_backup
from dynamokv.bulk import atomic_writes, ring_writes
from dynamokv.bulk.snapshot import RingSnapshot, SnapshotLost
from dynamokv.cli import main
from dynamokv.records.part_names import PARTS_BUCKET
from dynamokv.testing import Ring

EMAIL = Index("email", field="email", unique=True)


@pytest.fixture
def place(kv, tmp_path):
    """A backup, after which each of two buckets has lost, changed and gained a key."""
    buckets = kv.atomic("devices"), kv.bucket("notes")
    for bucket in buckets:
        bucket.batch_put({"lost": 1, "changed": 2, "same": 3})
    backup.create(kv, tmp_path, share=1)
    for bucket in buckets:
        bucket.delete("lost")
        bucket.batch_put({"changed": 9, "new": 4})
    return tmp_path


SAVED = {"lost": 1, "changed": 2, "same": 3}
LIVE = {"changed": 9, "same": 3, "new": 4}


def contents(kv):
    return dict(kv.atomic("devices").items()), dict(kv.bucket("notes").items())


@pytest.mark.parametrize(
    ("option", "left", "counts"),
    [
        ("keep_existing", SAVED | LIVE, (1, 0, 0, 0)),
        ("overwrite", LIVE | SAVED, (1, 1, 0, 1)),
        ("exact", SAVED, (1, 1, 1, 1)),
    ],
)
def test_a_dry_run_counts_what_the_restore_then_does(kv, place, option, left, counts):
    version = kv.atomic("devices").read("same").version
    for dry_run in (True, False):
        assert contents(kv) == (LIVE, LIVE)
        done = backup.restore(kv, place, bucket="devices", dry_run=dry_run, **{option: True})
        assert (done.added, done.changed, done.deleted, done.unchanged) == counts
        assert ("added", "lost", "devices", None) in done.examples
        assert (len(done.examples), done.refusal) == (sum(counts[:3]), "")
    assert contents(kv) == (left, LIVE)
    assert kv.atomic("devices").read("same").version == version


def test_the_folder_of_one_backup_is_told_from_a_target(kv, place, capsys):
    """The error said that there is no backup, and ``get`` waited for a member."""
    (made,) = backup.find(place)
    with pytest.raises(BackupError, match=f"--name {made.name}"):
        backup.restore(kv, place / made.name)
    assert main(["get", str(place / made.name), "lost"]) == 1
    assert f"--name {made.name}" in capsys.readouterr().err


def test_all_buckets_are_checked_before_any_is_written(kv, place):
    kv.atomic("devices").batch_delete(LIVE)
    with pytest.raises(UsageError, match=r"'notes'.* --keep-existing"):
        backup.restore(kv, place)
    looked = backup.restore(kv, place, dry_run=True)
    assert (looked.added, looked.changed, "--keep-existing" in looked.refusal) == (4, 1, True)
    assert contents(kv) == ({}, LIVE)


def test_other_buckets_and_other_keys_are_no_obstacle(kv, place):
    assert backup.restore(kv, place, bucket="notes", key="lost").added == 1
    with Ring(1, partitions=4) as other:
        other[0].put("own", 1)
        other[0].sets("notes").add("emptied", 1)
        other[0].sets("notes").discard("emptied", 1)
        other[0].counters("notes").incr("deleted")
        other[0].counters("notes").delete("deleted")
        assert backup.restore(other[0], place).added == 6


@pytest.mark.parametrize(
    ("options", "named"),
    [
        ({"bucket": ["devices", "note"], "exact": True}, "'note'"),
        ({"bucket": "devices", "key": "new", "exact": True}, "'new'"),
        ({"into": "copy"}, "--bucket"),
        ({"bucket": ["devices", "notes"], "into": "copy"}, "--bucket"),
        ({"bucket": "devices", "into": "devices", "exact": True}, "another"),
        ({"bucket": "devices", "into": "", "exact": True}, "another"),
        ({"bucket": "devices", "into": "notes"}, "--keep-existing"),
        ({"bucket": "devices", "into": "dynamokv.locks"}, "reserved"),
        ({"keep_existing": True, "exact": True}, "choose one"),
    ],
)
def test_an_option_that_cannot_apply_is_refused(kv, place, options, named):
    with pytest.raises(UsageError, match=named):
        backup.restore(kv, place, **options)
    assert contents(kv) == (LIVE, LIVE)


def test_half_a_transaction_is_restored_only_if_that_is_accepted(kv, place, monkeypatch):
    """A restore that only added missing keys went ahead with a warning."""

    def refuse(*_):
        lost = SnapshotLost("a member does not answer")
        lost.is_final = True
        raise lost

    monkeypatch.setattr(RingSnapshot, "take", refuse)
    backup.create(kv, place, share=1, accept_no_snapshot=True)
    good, torn = (it.name for it in backup.find(place))
    for options in ({"keep_existing": True}, {"exact": True}, {"bucket": "devices", "into": "old"}):
        with pytest.raises(NoSnapshot, match=f"--name {good} .* --accept-no-snapshot"):
            backup.restore(kv, place, name=torn, **options)
        assert "--accept-no-snapshot" in backup.restore(kv, place, dry_run=True, **options).refusal
    assert backup.restore(kv, place, bucket="devices", key="same", overwrite=True).unchanged == 1
    assert backup.restore(kv, place, bucket="notes", exact=True).unchanged == len(LIVE)
    assert backup.restore(kv, place, exact=True, accept_no_snapshot=True).unchanged == 2 * len(LIVE)
    backup.restore(kv, place, name=good, exact=True)
    assert contents(kv) == (SAVED, SAVED)


@pytest.mark.parametrize("is_busy", [False, True])
def test_a_backup_from_before_snapshots_is_refused_if_it_ran_beside_atomic_writes(
    tmp_path, is_busy
):
    with Ring(2, partitions=4) as ring:
        ring[0].atomic("bank").batch_put({"ada": 1, "bob": -1})
        ring.advance(5)
        name = backup.create(ring[0], tmp_path).name
        with open_backup(tmp_path) as reader:
            new = reader.manifest
        old = new._replace(table=new.table[:-1], began_ms=new.began_ms - 60_000 * is_busy)
        (tmp_path / name / "manifest").write_bytes(old.encoded())
        with pytest.raises(NoSnapshot) if is_busy else nullcontext():
            assert backup.restore(ring[0], tmp_path, bucket="bank", into="old").written == 2


def fill(users, emails):
    users.batch_put({key: {"email": email} for key, email in emails.items()}).raise_for_errors()


def emails_in(users):
    assert users.check_index("email")[1:] == (0, 0, [])
    return {key: user["email"] for key, user in users.items()}


@pytest.fixture
def users(kv, tmp_path):
    """An indexed bucket, whose backup gives each of five users the address of that number."""
    users = kv.atomic("users")
    users.create_index(EMAIL)
    fill(users, {str(it): it for it in range(5)})
    backup.create(kv, tmp_path, share=1)
    users.batch_delete(list(users))
    return users


@pytest.mark.slow
def test_a_bucket_is_restored_beside_the_live_one_with_its_indexes(kv, users, tmp_path):
    fill(users, {"new": 3})
    assert backup.restore(kv, tmp_path, bucket="users", into="yesterday").added == 5
    assert [it.key for it in kv.atomic("yesterday").query("email", 3)] == ["3"]
    assert emails_in(users) == {"new": 3}


@pytest.mark.slow
@pytest.mark.parametrize(
    "live", [[1, 0, 2, 3, 4], [1, 2, 3, 4, 0], [1, 2, 3, 4, 5], [9, 0, 1, 2, 3], [1, 0, 4, 2, 3]]
)
def test_unique_values_that_have_shifted_return_in_one_run(kv, users, tmp_path, live):
    fill(users, {str(key): email for key, email in enumerate(live)})
    done = backup.restore(kv, tmp_path, overwrite=True)
    assert emails_in(users) == {str(it): it for it in range(5)}
    assert done.changed == sum(key != email for key, email in enumerate(live))


@pytest.mark.slow
@pytest.mark.parametrize("transaction_keys", [2, 100])
@pytest.mark.parametrize("step", range(0, 12, 2))
def test_no_unique_value_is_shared_wherever_a_restore_is_killed(
    kv, users, tmp_path, monkeypatch, step, transaction_keys
):
    """To undo a swap, it deleted an entry of the index, and two items had that value."""
    monkeypatch.setattr(limits, "TRANSACTION_KEYS_MAX", transaction_keys)
    for key, email in enumerate([1, 0, 4, 2, 3]):
        fill(users, {str(key): email})
    with pytest.MonkeyPatch.context() as patched, suppress(Killed):
        kill_at(patched, step)
        backup.restore(kv, tmp_path, overwrite=True)
    assert len(set(emails_in(users).values())) == len(emails_in(users)) >= 4
    assert len(emails_in(users)) == 5 or transaction_keys == 2
    backup.restore(kv, tmp_path, overwrite=True)
    assert emails_in(users) == {str(it): it for it in range(5)}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_items_with_two_shuffled_unique_values_return_with_their_expiries(kv, tmp_path, seed):
    seats = kv.atomic("seats")
    row = seats.ordered("row")
    for field in "ab":
        seats.create_index(Index(field, field=field, unique=True))
    saved = {str(it): {"a": it, "b": it} for it in range(6)}
    row.batch_put(saved, ttl=1e6)
    backup.create(kv, tmp_path, share=1)
    row.clear()
    a, b = (random.Random(seed + it).sample(range(6), 6) for it in (0, 9))
    row.batch_put({str(it): {"a": a[it], "b": b[it]} for it in range(6)})
    backup.restore(kv, tmp_path, overwrite=True)
    assert dict(row.items()) == saved
    assert not backup.restore(kv, tmp_path, overwrite=True, dry_run=True).examples
    assert [seats.check_index(it)[1:] for it in "ab"] == [(0, 0, [])] * 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("options", "holder"),
    [
        ({"overwrite": True}, "'new'"),
        ({"keep_existing": True}, "'0'"),
        ({"exact": True, "bucket": "users", "key": "1"}, "'0'"),
    ],
)
def test_a_unique_value_that_stays_taken_is_refused_before_any_write(
    kv, users, tmp_path, options, holder
):
    """The restore failed only at its end, and the dry run showed no refusal."""
    fill(users, live := {"new": 0, "0": 1})
    assert holder in backup.restore(kv, tmp_path, dry_run=True, **options).refusal
    with pytest.raises(UsageError, match=f"nothing was restored.*{holder}.*--exact"):
        backup.restore(kv, tmp_path, **options)
    assert emails_in(users) == live
    assert not backup.restore(kv, tmp_path, exact=True, dry_run=True).refusal
    backup.restore(kv, tmp_path, exact=True)
    assert emails_in(users) == {str(it): it for it in range(5)}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("second", "named"), [({"email": 1}, "shares"), ({"email": {}}, "'email'")]
)
def test_items_that_a_newer_index_refuses_are_found_before_any_write(kv, tmp_path, second, named):
    users = kv.atomic("users")
    users.batch_put({"ada": {"email": 1}, "bob": second})
    backup.create(kv, tmp_path, share=1)
    users.clear()
    users.create_index(EMAIL)
    with pytest.raises(UsageError, match=f"nothing was restored.*{named}.*--into"):
        backup.restore(kv, tmp_path)
    assert emails_in(users) == {}
    assert backup.restore(kv, tmp_path, bucket="users", into="before").added == 2


@dataclass
class Device:
    serial: UUID


@pytest.mark.slow
def test_a_field_that_was_retyped_since_is_found_before_any_write(kv, tmp_path):
    """The dry run showed no refusal, and the restore failed after it had changed other keys."""
    kv.atomic("devices").put("a", {"serial": str(UUID(int=1))})
    backup.create(kv, tmp_path, share=1)
    devices = kv.atomic("devices", type=Device)
    devices.batch_put(live := {"a": Device(UUID(int=1)), "b": Device(UUID(int=2))})
    devices.create_index(Index("serial", field="serial"))
    assert "UUID" in backup.restore(kv, tmp_path, exact=True, dry_run=True).refusal
    with pytest.raises(UsageError, match=r"nothing was restored.*UUID.*--into"):
        backup.restore(kv, tmp_path, exact=True)
    assert dict(devices.items()) == live


@pytest.mark.slow
def test_an_index_that_a_loss_has_closed_is_built_first_but_not_by_a_dry_run(
    ring, kv, users, tmp_path
):
    """It was built only after it had refused the first batch."""
    bucket = Internals(users)
    bucket.run(bucket_catalog.change(bucket.scope, lambda it: it.renewed(0)))
    assert backup.restore(kv, tmp_path, dry_run=True).added == 5
    assert [it.state for it in users.indexes()] == ["building"]
    backup.restore(ring.client(), tmp_path)
    assert emails_in(users) == {str(it): it for it in range(5)}


@pytest.mark.slow
def test_an_index_by_a_function_is_refused_before_any_write(kv, place):
    by_value = Index("value", lambda it: it)
    kv.atomic("devices", indexes=[by_value]).create_index(by_value)
    with pytest.raises(UsageError, match=r"nothing was restored.*index drop"):
        backup.restore(kv, place, exact=True)
    assert contents(kv) == (LIVE, LIVE)
    backup.restore(kv, place, bucket="notes", exact=True)
    assert backup.restore(kv, place, bucket="devices", key="same", exact=True).unchanged == 1
    assert contents(kv) == (LIVE, SAVED)


@pytest.mark.slow
def test_a_large_entry_comes_with_parts_of_its_own(kv, tmp_path):
    old, new = (random.Random(it).randbytes(1_100_000) for it in range(2))
    live, copy = (LargeBucket(kv.atomic(it), is_lasting=True) for it in ("files", "copy"))
    live.put("a", old)
    backup.create(kv, tmp_path, share=1)
    assert backup.restore(kv, tmp_path, bucket="files", into="copy").added == 1
    assert backup.restore(kv, tmp_path, bucket="files", into="copy", exact=True).kept == 0
    assert copy.get("a") == old
    copy.delete("a")
    assert live.get("a") == old
    rows = len(list(kv.atomic(PARTS_BUCKET)))
    live.put("a", new)
    live.put("b", new)
    done = backup.restore(kv, tmp_path, bucket="files", exact=True)
    assert (done.changed, done.deleted, live.get("a"), live.get("b")) == (1, 1, old, None)
    assert len(list(kv.atomic(PARTS_BUCKET))) == rows == 4


def test_more_siblings_than_the_cap_are_restored(kv, tmp_path):
    """The two sides of a network partition had written them, and the restore left the key out."""
    for value in range(5):
        kv.put("door", value, context=REPLACE_NOTHING)
    backup.create(kv, tmp_path, share=1)
    with Ring(1, partitions=4, sibling_cap=2) as small:
        backup.restore(small[0], tmp_path)
        assert small[0].read("door").values == [4, 3, 2, 1, 0]


def test_a_key_that_reads_as_missing_is_added_beside_its_hidden_sibling(ring, kv, tmp_path):
    """It was counted as a key that the ring has."""
    kv.put("ada", "London")
    backup.create(kv, tmp_path, share=1)
    context = kv.read("ada").context
    kv.put("ada", "Paris", context=context)
    kv.delete("ada", context=context)
    added = [backup.restore(kv, tmp_path, keep_existing=True).added for _ in range(2)]
    assert (added, kv["ada"], kv.read("ada").values) == ([1, 0], "London", ["London", "Paris"])


# --- any selection, also with a restore that is killed --------------------------------------------

BUCKETS = ["", "a", "ab"]
KEYS = ["k", "k1", "k2", "m"]
PARTITION_KEYS = [None, "p", "pq"]
KINDS = ["plain", "atomic", "counter", "set"]


class Killed(BaseException):
    """The process of the restore ends here."""


def handle(kv, bucket, kind, partition_key):
    if kind in ("counter", "set"):
        return kv.counters(bucket) if kind == "counter" else kv.sets(bucket)
    found = kv.atomic(bucket) if kind == "atomic" else kv.bucket(bucket) if bucket else kv
    return found.ordered(partition_key) if partition_key else found


def cells(buckets):
    """Each (bucket, kind, partition key, key) that the test uses. Sets have keys of their own."""
    return [
        (bucket, kind, partition_key, f"{key}s" if kind == "set" else key)
        for bucket in buckets
        for kind in KINDS
        for partition_key in PARTITION_KEYS
        for key in KEYS
        if kind in ("plain", "atomic") or not partition_key
        if bucket or kind == "atomic" or (kind == "plain" and not partition_key)
    ]


def change(kv, chance, cell):
    """Change one key at random. The atomic items of the bucket "a" have a unique value."""
    store, kind, key = handle(kv, *cell[:3]), cell[1], cell[3]
    value = chance.randrange(1, 30)
    if chance.random() < 0.25:
        store.delete(key)
    elif kind == "counter":
        store.incr(key, value)
    elif kind == "set":
        store.add(key, value)
    elif kind == "plain":
        context = store.read(key).context
        for sibling in range(chance.choice([1, 1, 3])):
            store.put(key, value + sibling, context=context, ttl=chance.choice([None, 1e6]))
    elif cell[0] != "a" or not list(kv.atomic("a").query("email", value % 14)):
        store.put(key, {"email": value % 14})


def state_of(kv, buckets):
    found = {}
    for cell in cells(buckets):
        store = handle(kv, *cell[:3])
        if value := store.read(cell[3]).values if cell[1] == "plain" else store.get(cell[3]):
            found[cell] = value
    return found


def some_selection(chance, saved):
    """The arguments for a selection around a saved key, and a test of whether it has a cell."""
    bucket, _, partition_key, key = chance.choice(list(saved))
    buckets = {bucket}
    words = {"bucket": bucket}
    shape = chance.choice(["all", "buckets", "bucket", "bucket", "partition key", "key", "prefix"])
    if shape in ("all", "buckets"):
        buckets = set(BUCKETS if shape == "all" else chance.sample(BUCKETS, 2))
        return {"bucket": None if shape == "all" else buckets}, lambda cell: cell[0] in buckets
    if shape == "bucket" or (shape == "partition key" and not partition_key):
        return words, lambda cell: cell[0] == bucket
    words |= {"partition_key": partition_key}
    words |= {"key": {"key": key}, "prefix": {"prefix": key[0]}}.get(shape, {})
    fits = {"key": key.__eq__, "prefix": lambda it: it[0] == key[0]}.get(shape, bool)
    return words, lambda cell: (cell[0], cell[2]) == (bucket, partition_key) and fits(cell[3])


def kill_at(monkeypatch, step):
    """End the restore after this many of its writes."""
    steps = count()

    def note():
        if next(steps) == step:
            raise Killed

    def ask(scope, name, action, *more):
        done = yield from atomic_ask(scope, name, action, *more)
        if more:
            note()
        return done

    atomic_ask = atomic_writes.ask_atomic
    monkeypatch.setattr(atomic_writes, "ask_atomic", ask)
    monkeypatch.setattr(ring_writes, "_check", lambda _: note())


@pytest.mark.slow
@pytest.mark.parametrize("is_killed", [False, True])
@pytest.mark.parametrize("seed", range(8))
def test_an_exact_restore_equals_the_backup_and_changes_nothing_else(tmp_path, seed, is_killed):
    chance = random.Random(json.dumps([seed, is_killed]))
    restored = 0
    with Ring(1, seed=seed, partitions=4) as ring:
        kv = ring[0]
        kv.atomic("a").create_index(EMAIL)
        for cell in chance.choices(cells(BUCKETS), k=120):
            change(kv, chance, cell)
        saved = state_of(kv, BUCKETS)
        backup.create(kv, tmp_path, share=1)
        for _ in range(3):
            for cell in chance.choices(cells(BUCKETS), k=70):
                change(kv, chance, cell)
            words, has = some_selection(chance, saved)
            is_one = isinstance(words["bucket"], str)
            into = (
                f"copy-{restored}" if is_one and words["bucket"] and chance.random() < 0.3 else None
            )
            buckets = [*BUCKETS, into] if into else BUCKETS
            before = state_of(kv, buckets)
            wanted = {(into or it[0], *it[1:]): value for it, value in saved.items() if has(it)}
            wanted |= {cell: value for cell, value in before.items() if into or not has(cell)}
            if not is_possible(wanted):
                continue
            words |= {"exact": True, "into": into}
            for step in chance.sample(range(8), 2) if is_killed else ():
                with pytest.MonkeyPatch.context() as patched, suppress(Killed):
                    kill_at(patched, step)
                    backup.restore(kv, tmp_path, **words)
            backup.restore(kv, tmp_path, **words)
            assert state_of(kv, buckets) == wanted, words
            assert kv.atomic("a").check_index("email")[1:] == (0, 0, [])
            assert not backup.restore(kv, tmp_path, dry_run=True, **words).examples
            restored += 1
    assert restored


def is_possible(state):
    """False if an item outside of a selection has taken a unique value, which is refused."""
    emails = [it["email"] for cell, it in state.items() if cell[:2] == ("a", "atomic")]
    return len(emails) == len(set(emails))


@pytest.mark.slow
@pytest.mark.parametrize("step", range(5))
def test_an_interrupted_restore_is_completed_with_the_option_that_keeps_keys(kv, tmp_path, step):
    """A key with only its oldest siblings was kept as it was, with a warning."""
    for value in range(3):
        kv.put("twins", value, context=REPLACE_NOTHING)
    context = kv.read("hidden").context
    kv.put("hidden", "older", context=context)
    kv.delete("hidden", context=context)
    backup.create(kv, tmp_path, share=1)
    with Ring(1, partitions=1) as other:
        with pytest.MonkeyPatch.context() as patched:
            kill_at(patched, step)
            with pytest.raises(Killed):
                backup.restore(other[0], tmp_path)
        backup.restore(other[0], tmp_path, keep_existing=True)
        assert other[0].read("twins").values == [2, 1, 0]
        assert (other[0].read("hidden").values, other[0].get("hidden")) == (["older"], None)
        assert backup.restore(other[0], tmp_path, keep_existing=True).kept == 2
