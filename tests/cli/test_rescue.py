"""``rescue`` reads the keys of a store whose member has lost its place."""

import random
import shutil
from contextlib import closing
from itertools import count

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.api.large import clearing
from dynamokv.causality.vector_clock import Dot, KeyState
from dynamokv.cli import rescue
from dynamokv.cli.commands import main
from dynamokv.protocol.extensions.clearing.sweep import ClearSweep
from dynamokv.protocol.replica.hint_store import HintKind, StoredHint
from dynamokv.records import keys as row_keys
from dynamokv.records import record as records
from dynamokv.runtime.startup.set_aside import set_aside
from dynamokv.storage.lsm.engine import LSMEngine
from tests.storage.lsm.sstable.tables import flip
from tests.support.dead_callers import AFTER, BEFORE, abandon_transfer, balances
from tests.support.ports import free_addresses
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow


def test_the_writes_that_only_a_dropped_region_had_are_restored(tmp_path, monkeypatch):
    """Its store was kept, but no member would start on it, so nothing could read its keys."""
    addresses = dict(zip(("eu", "us"), free_addresses(2), strict=True))
    monkeypatch.setenv("DYNAMOKV_SEEDS", addresses["eu"])
    monkeypatch.setattr(rescue, "BATCH_BYTES", 200)
    orders = {f"order {number}": number for number in range(20)}

    def join(region):
        settings = {"n": 1, "partitions": 4, "consistency": "local_quorum", "region": region}
        return dynamokv.join(addresses[region], data_dir=tmp_path / region, **settings)

    with join("eu") as eu, join("us") as us:
        until(lambda: us.status()["ready"] and not us.status()["changes"], "both regions serve")
        us.atomic("counters").incr("orders", timeout=SECONDS)
        eu.close()
        us.batch_put(orders).raise_for_errors()
    with join("eu") as eu:
        eu.drop_region("us", accept_loss=True, timeout=SECONDS)
        with pytest.raises(dynamokv.JoinRefused):
            join("us")
        assert eu.batch_get(orders) == dict.fromkeys(orders)
        assert main(["rescue", str(tmp_path / "us"), str(tmp_path / "saved")]) == 0
        backup.restore(eu, tmp_path / "saved", keep_existing=True)
        assert eu.batch_get(orders) == orders
        assert len(eu.status()["members"]) == 1


def test_all_kinds_of_keys_are_saved_except_deleted_and_cleared_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(clearing, "SMALL_KEYS", 0)
    monkeypatch.setattr(ClearSweep, "tick", lambda self, now: setattr(self, "due", now + 1) or [])
    command, misses = ["rescue", str(tmp_path / "old"), str(tmp_path / "saved")], count()

    def cache_in(kv):
        return kv.cached(ttl=600, name="page")(lambda _path: next(misses))

    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "old") as old:
        old.atomic("counters").incr("visits", 5)
        old.sets("carts").add("ada", "tea")
        old.put("deleted", 1)
        old.delete("deleted")
        page = cache_in(old)
        cleared = page("cleared")
        page.invalidate_all()
        kept = page("kept")
        assert main(command) == 1, "the directory is in use"
    assert main(command) == 0
    with dynamokv.join("127.0.0.1:0") as new:
        backup.restore(new, tmp_path / "saved")
        assert new.atomic("counters").incr("visits") == 6
        assert new.sets("carts").get("ada") == {"tea"}
        assert new.get("deleted") is None
        page = cache_in(new)
        assert page("kept") == kept
        assert page("cleared") != cleared


def test_writes_that_lie_only_in_hints_are_saved(tmp_path):
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "old") as kv:
        seen = kv.read("cart").context
        kv.put("cart", "tea", context=seen)
        kv.put("cart", "milk", context=seen)
    with closing(LSMEngine(tmp_path / "old")) as store:
        ((key, record),) = store.scan(b"", row_keys.END_OF_DATA)
        hints = [StoredHint.pack(HintKind.REFERENCE, 1, bytes(8))]
        for actor, version in zip((b"a" * 8, b"b" * 8), records.newest_first(record), strict=True):
            dot = Dot(actor, version.dot.time)
            state = KeyState((version._replace(dot=dot),), dict([dot]))
            hints.append(StoredHint.pack(HintKind.DATA, 1, records.encode(state)))
        rows = [(row_keys.hint_row(at.to_bytes(16), key), it) for at, it in enumerate(hints)]
        store.apply([(key, None), *rows], sync=True)
    assert main(["rescue", str(tmp_path / "old"), str(tmp_path / "saved")]) == 0
    with dynamokv.join("127.0.0.1:0") as kv:
        backup.restore(kv, tmp_path / "saved", keep_existing=True)
        assert kv.read("cart").values == ["milk", "tea"]


def test_the_newest_copy_among_several_directories_is_saved(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    for name in ("new", "other"):
        with dynamokv.join("127.0.0.1:0", data_dir=name) as kv:
            kv.batch_put({"changed": 1, "deleted": 1}).raise_for_errors()
    shutil.copytree("new", "before")
    shutil.copytree("new", "after")
    with dynamokv.join("127.0.0.1:0", data_dir="new") as kv:
        kv.put("changed", 2)
        kv.delete("deleted")
    assert main(["rescue", "new", "other", "saved"]) != 0
    assert "different rings" in capsys.readouterr().err
    assert main(["rescue", "before", "new", "after", "saved"]) == 0
    with dynamokv.join("127.0.0.1:0") as kv:
        backup.restore(kv, "saved", keep_existing=True)
        assert kv.batch_get(["changed", "deleted"]) == {"changed": 2, "deleted": None}


@pytest.mark.parametrize("named", [".", "removed"])
def test_the_other_kept_stores_of_a_directory_are_named(tmp_path, capsys, named):
    """A host that was removed twice has two, and a rescue of one looked complete."""
    home = tmp_path / "ring"
    for folder in (".", "removed", "removed.1"):
        dynamokv.join(data_dir=home / folder, partitions=4).close()
    for folder in ("removed", "removed.1"):
        (home / folder / "KEEP").touch()
    assert main(["rescue", str(home / named), str(tmp_path / "saved")]) == 0
    lines = [it for it in capsys.readouterr().err.splitlines() if "rescue it too" in it]
    others = sorted({"removed", "removed.1"} - {named})
    assert [it.split()[0] for it in lines] == [str(home.resolve() / it) for it in others]


def test_items_and_counters_are_saved_and_no_increment_counts_twice(tmp_path, monkeypatch, caplog):
    monkeypatch.chdir(tmp_path)
    for amount, copy in ((1, "stale"), (10, "hinted")):
        with dynamokv.join("127.0.0.1:0", data_dir="ring", partitions=8) as kv:
            kv.ordered("lobby").put(copy, amount)
            for key in ("only here", "in both"):
                kv.counters("views").incr(key, amount)
        shutil.copytree("ring", copy)
    with closing(LSMEngine(tmp_path / "hinted")) as store:
        for key, record in list(store.scan(b"", row_keys.END_OF_DATA)):
            hint = row_keys.hint_row(bytes(16), key), StoredHint.pack(HintKind.DATA, 1, record)
            store.apply([(key, None), hint], sync=True)
    assert main(["rescue", "stale", "hinted", "saved"]) == 0
    with dynamokv.join("127.0.0.1:0") as kv:
        kv.counters("views").incr("in both", 3)
        backup.restore(kv, "saved", keep_existing=True)
        assert list(kv.ordered("lobby").items()) == [("hinted", 10), ("stale", 1)]
        assert dict(kv.counters("views").items()) == {"only here": 11, "in both": 3}
    assert "is 3 in the ring, and was saved as 11" in caplog.text


@pytest.mark.parametrize(
    ("committed", "has_primary", "saved", "reported"),
    [(True, True, AFTER, 0), (False, True, BEFORE, 3), (True, False, {"bob": 5}, 2)],
)
def test_a_held_key_follows_its_primary_or_is_reported(
    tmp_path, capsys, committed, has_primary, saved, reported
):
    with dynamokv.join(data_dir=tmp_path / "store", partitions=4) as kv:
        bank = kv.atomic("bank").ordered("p")
        bank.batch_put(BEFORE).raise_for_errors()
        abandon_transfer(kv, bank, committed=committed)
    if not has_primary:
        with closing(LSMEngine(tmp_path / "store")) as store:
            rows = store.scan(b"", row_keys.END_OF_DATA)
            store.apply([(key, None) for key, _ in rows if key.endswith(b"ada")], sync=True)
    assert main(["rescue", str(tmp_path / "store"), str(tmp_path / "saved")]) == 0
    assert capsys.readouterr().err.count("no commit in the key 'ada'") == reported
    with dynamokv.join(partitions=4) as kv:
        backup.restore(kv, tmp_path / "saved", keep_existing=True)
        assert balances(kv.atomic("bank").ordered("p")) == saved


def test_the_stores_of_a_minority_count_as_a_backup_without_a_snapshot(tmp_path):
    """One member may have missed half of a transaction, which came back without a word."""
    first, second = free_addresses(2)
    settings = {"partitions": 4, "seeds": [first], "leave_on_exit": False}
    with (
        dynamokv.join(first, data_dir=tmp_path / "a", **settings) as kv,
        dynamokv.join(second, data_dir=tmp_path / "b", **settings),
    ):
        until(lambda: kv.status()["replicas"] == 2, "both members own all keys")
        kv.atomic("bank").batch_put(BEFORE, timeout=SECONDS).raise_for_errors()
        shutil.copytree(
            tmp_path / "a", tmp_path / "a-alone", ignore=shutil.ignore_patterns("*.sock")
        )
        shutil.copytree(
            tmp_path / "b", tmp_path / "b-alone", ignore=shutil.ignore_patterns("*.sock")
        )
    stores = [str(tmp_path / it) for it in ("a-alone", "b-alone")]
    with dynamokv.join(partitions=4) as new:
        assert main(["rescue", stores[0], str(tmp_path / "half")]) == 0
        with pytest.raises(dynamokv.NoSnapshot):
            backup.restore(new, tmp_path / "half")
        assert main(["rescue", *stores, str(tmp_path / "whole")]) == 0
        backup.restore(new, tmp_path / "whole")
        assert dict(new.atomic("bank").items()) == BEFORE


@pytest.mark.parametrize("is_set_aside", [False, True])
def test_a_store_of_rocksdb_is_saved(tmp_path, is_set_aside):
    """Messages named ``rescue`` for it, which read only the default engine."""
    pytest.importorskip("rocksdict")
    with dynamokv.join(data_dir=tmp_path / "old", engine="rocksdb", partitions=4) as old:
        old["ada"] = 1
    if is_set_aside:
        set_aside(old.config, [], keep=True)
    store = tmp_path / "old" / ("removed" if is_set_aside else "")
    assert main(["rescue", str(store), str(tmp_path / "saved")]) == 0
    with backup.read(tmp_path / "saved") as saved:
        assert dict(saved.items()) == {"ada": 1}


def test_stored_indexes_are_saved(tmp_path):
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "old", partitions=4) as old:
        old.atomic("users").create_index(dynamokv.Index("email", field="email", unique=True))
        old.atomic("users")["ada"] = {"email": "a@x"}
    assert main(["rescue", str(tmp_path / "old"), str(tmp_path / "saved")]) == 0
    with dynamokv.join("127.0.0.1:0", partitions=2) as new:
        backup.restore(new, tmp_path / "saved")
        with pytest.raises(dynamokv.UniqueViolation):
            new.atomic("users")["bob"] = {"email": "a@x"}


def test_the_readable_keys_of_a_damaged_store_are_saved(tmp_path, capsys):
    """One damaged block ended the command, and no key was saved."""
    values = {str(it): random.Random(it).randbytes(1000) for it in range(200)}
    for written in (values, {}):  # the second start moves the rows from the log to a table
        with dynamokv.join(data_dir=tmp_path / "old", partitions=4) as old:
            old.batch_put(written)
    flip(max((tmp_path / "old").glob("table-*"), key=lambda it: it.stat().st_size), 50_000 * 8)
    assert main(["rescue", str(tmp_path / "old"), str(tmp_path / "saved")]) == 1
    assert "damaged parts" in capsys.readouterr().err
    with backup.read(tmp_path / "saved") as saved:
        found = dict(saved.items())
    assert found.items() < values.items()
    assert len(found) > 150
