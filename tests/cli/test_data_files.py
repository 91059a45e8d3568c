"""``dynamokv abandon``: what only this member had is given up, and nothing else.

``dynamokv inspect``: a file in words, and an exit status that says whether it is sound.
"""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.cli import main
from dynamokv.errors import CorruptionError
from dynamokv.protocol.replica.identity import Identity
from dynamokv.records.keys import (
    IDENTITY_ROW,
    TOPOLOGY_ROW,
    name_of,
    partition_range,
    row_key,
    tree_row,
)
from dynamokv.ring.record import RingRecord
from dynamokv.ring.record_codec import encode
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.file_names import FileType
from dynamokv.storage.lsm.framing import HEADER_BYTES, FileKind
from dynamokv.storage.lsm.options import Compression, LSMOptions
from dynamokv.types import Actor
from dynamokv.wire import codec
from tests.ring import rings
from tests.ring.records import ids, settled_record
from tests.storage.lsm.sstable.tables import flip
from tests.storage.lsm.stores import newer
from tests.support.handles import runtime_of
from tests.support.ports import free_addresses
from tests.waiting import until

OPTIONS = LSMOptions(block_bytes=400, compression=Compression.NONE)
ALL = partition_range(0)[0], partition_range(7)[1]


def damaged(directory: Path, topology: RingRecord | None) -> LSMEngine:
    """A store of the first member, in which a block of 8 partitions with two rows each cannot be
    read."""
    engine = LSMEngine(directory, OPTIONS, background=False)
    me = Identity(rings.node_id(0), Actor(b"actor me"), True, 0)
    own = [(IDENTITY_ROW, me.encode())]
    if topology is not None:
        own.append((TOPOLOGY_ROW, codec.encode(encode(topology))))
    names = [name_of(b"", b"a"), name_of(b"", b"b")]
    rows = [(row_key(partition, name), b"v" * 50) for partition in range(8) for name in names]
    engine.apply([*own, *rows], sync=True)
    engine.close()
    LSMEngine(directory, OPTIONS, background=False).close()
    (table,) = directory.glob("table-*")
    flip(table, (HEADER_BYTES + 300) * 8)
    engine = LSMEngine(directory, OPTIONS, background=False)
    with pytest.raises(CorruptionError):
        list(engine.scan(*ALL))
    engine.write_stall.work_off()
    assert engine.quarantined()
    return engine


def copying(owner: int, next_owner: int) -> RingRecord:
    """A ring in which one member owns everything, and the other one copies it."""
    ring = replace(settled_record(2), owners=(ids(owner),) * 8)
    return ring.begun(dict.fromkeys(range(8), ids(owner, next_owner)))


def unreadable(directory: Path) -> set[int]:
    """Partitions of which something cannot be read."""
    engine = LSMEngine(directory, OPTIONS, background=False)
    found = set()
    for partition in range(8):
        try:
            list(engine.scan(*partition_range(partition)))
        except CorruptionError:
            found.add(partition)
    engine.close()
    return found


def test_a_lone_member_gives_up_what_cannot_be_read(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    damaged(tmp_path, settled_record(1)).close()
    before = unreadable(tmp_path)
    assert len(before) > 1
    assert main(["abandon", str(tmp_path)]) == 0
    lines = capsys.readouterr().out.splitlines()
    assert [line.partition(":")[0] for line in lines] == [f"partition {p}" for p in sorted(before)]
    assert all("given up from b'" in line for line in lines)
    assert unreadable(tmp_path) == set()
    engine = LSMEngine(tmp_path, OPTIONS, background=False)
    assert 8 <= len(list(engine.scan(*ALL))) < 16
    assert engine.forgot, "the member has to take that in"
    engine.close()
    assert main(["abandon", str(tmp_path)]) == 0
    assert "nothing of this member's" in capsys.readouterr().out


def test_the_saved_trees_of_the_lost_rows_are_deleted(tmp_path: Path) -> None:
    with closing(damaged(tmp_path, settled_record(1))) as engine:
        engine.apply([(tree_row(partition), b"tree") for partition in range(8)], sync=True)
    lost = unreadable(tmp_path)
    assert main(["abandon", str(tmp_path)]) == 0
    with closing(LSMEngine(tmp_path, OPTIONS, background=False)) as engine:
        assert {it for it in range(8) if engine.get(tree_row(it)) is None} == lost


@pytest.mark.parametrize("filled", [True, False])
def test_what_another_owner_has_is_left_to_it(
    filled: bool, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    damaged(tmp_path, settled_record(2) if filled else copying(0, 1)).close()
    before = unreadable(tmp_path)
    assert main(["abandon", str(tmp_path)]) == 0
    said = capsys.readouterr().out
    assert said.count("left as it is") == (len(before) if filled else 0)
    assert said.count("given up") == (0 if filled else len(before))
    assert unreadable(tmp_path) == (before if filled else set())


def test_a_member_that_is_being_filled_itself_keeps_it(tmp_path: Path) -> None:
    damaged(tmp_path, copying(1, 0)).close()
    before = unreadable(tmp_path)
    assert main(["abandon", str(tmp_path)]) == 0
    assert unreadable(tmp_path) == before


def test_what_it_does_not_own_is_left_alone(tmp_path: Path) -> None:
    """Rows of an older ring: nothing reads them."""
    damaged(tmp_path, settled_record(2, n=1)).close()
    before = unreadable(tmp_path)
    assert main(["abandon", str(tmp_path)]) == 0
    left = unreadable(tmp_path)
    assert left < before
    assert left


@pytest.mark.parametrize("name", ["nowhere", "."])
def test_what_is_no_data_directory_stays_as_it_is(
    name: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "CURRENT").write_text("MANIFEST-000005\n")
    assert main(["abandon", str(tmp_path / name)]) == 2
    assert "is not a data directory" in capsys.readouterr().err
    assert [path.name for path in tmp_path.iterdir()] == ["CURRENT"]


def test_a_member_that_runs_is_left_alone(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    engine = damaged(tmp_path, None)
    assert main(["abandon", str(tmp_path)]) == 1
    assert "DataDirLocked" in capsys.readouterr().err
    engine.close()
    assert main(["abandon", str(tmp_path)]) == 2
    assert "has not joined a ring yet" in capsys.readouterr().err


@pytest.mark.slow
def test_a_new_member_gets_its_copy_when_a_damaged_row_is_given_up(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    """One row that the only owner could not read kept the new member waiting for ever."""
    first, second = tmp_path / "first", tmp_path / "second"
    with dynamokv.join("127.0.0.1:0", data_dir=first) as member:
        address = member.address
        for number in range(200):
            member.put(f"{number}", "v" * 1000)
    # The next opening moves rows from the log to a table.
    dynamokv.join(address, data_dir=first).close()
    tables = [path for path in first.iterdir() if path.name.startswith(f"{FileType.TABLE.value}-")]
    flip(max(tables, key=lambda path: path.stat().st_size), 50_000 * 8)
    with dynamokv.join(address, data_dir=first) as member:
        with pytest.raises(dynamokv.JoinTimeout, match=r"is copying its partitions.*cannot_give"):
            dynamokv.join("127.0.0.1:0", data_dir=second, seeds=[address], timeout=3.0)
        assert "these partitions are damaged here" in member.status()["cannot_give"]
    assert main(["abandon", str(first)]) == 0
    assert "given up from" in capsys.readouterr().out
    with (
        dynamokv.join(address, data_dir=first) as member,
        dynamokv.join("127.0.0.1:0", data_dir=second, seeds=[address], timeout=20.0) as newcomer,
    ):
        until(lambda: member.status()["healthy"], "the newcomer has given what it had")
        kept = [number for number in range(200) if member.get(f"{number}") is not None]
        assert 100 < len(kept) < 200
        assert all(newcomer.get(f"{number}") == "v" * 1000 for number in kept)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_keys_that_all_owners_have_lost_fail_until_they_are_given_up_and_restored(size, tmp_path):
    """With several owners, they silently read as missing."""
    addresses = sorted(free_addresses(size))
    values = {f"{number}": "v" * 1000 for number in range(200)}

    @contextmanager
    def running():
        def join(at):
            directory = tmp_path / str(at)
            return dynamokv.join(addresses[at], seeds=addresses, data_dir=directory, partitions=2)

        with ThreadPoolExecutor(size) as pool, ExitStack() as stack:
            yield [stack.enter_context(it) for it in pool.map(join, range(size))]

    def has_all_copies(member):
        damages = [*runtime_of(member).state.trees.unreadable.values()]
        return any(len(it.given) == size - 1 for it in damages)

    with running() as members:
        until(lambda: all(it.status()["healthy"] for it in members), "the ring")
        members[0].batch_put(values, consistency="ALL").raise_for_errors()
        backup.create(members[0], tmp_path / "backup")
    with running():
        pass  # This moves rows from the log to a table.
    for at in range(size):
        tables = (tmp_path / str(at)).glob(f"{FileType.TABLE.value}-*")
        flip(max(tables, key=lambda path: path.stat().st_size), 50_000 * 8)
    with running() as members:
        for member in members:
            until(
                lambda it=member: it.batch_get(values, timeout=0.3, partial=True).errors,
                "the damage",
            )
            until(lambda it=member: "--accept-loss" in it.status()["cannot_give"], "the advice")
            until(lambda it=member: has_all_copies(it), "the exchanges with the other owners")
        found = members[0].batch_get(values, timeout=0.3, partial=True)
        assert found.errors
        assert None not in found.values()
    assert main(["abandon", str(tmp_path / "0"), "--accept-loss"]) == 0
    with running() as members:
        until(lambda: all(it.status()["healthy"] for it in members), "the end of the quarantine")
        backup.restore(members[0], tmp_path / "backup", keep_existing=True)
        assert members[0].batch_get(values, consistency="ALL") == values


@pytest.mark.slow
def test_stored_indexes_are_building_after_it_and_status_says_so(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    index = dynamokv.Index[object]("city", field="city")
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path) as member:
        address = member.address
        member.atomic("users").create_index(index)
        for number in range(200):
            member.put(f"{number}", "v" * 1000)
    dynamokv.join(address, data_dir=tmp_path).close()
    tables = tmp_path.glob(f"{FileType.TABLE.value}-*")
    flip(max(tables, key=lambda path: path.stat().st_size), 50_000 * 8)
    with dynamokv.join(address, data_dir=tmp_path) as member, pytest.raises(dynamokv.DynamoKVError):
        [*member.items()]
    assert main(["abandon", str(tmp_path)]) == 0
    with dynamokv.join(address, data_dir=tmp_path) as member:
        assert "ready" not in [it.state for it in member.atomic("users").indexes()]
        for is_named in True, False:
            assert main(["status", address]) == 0
            assert ("indexes of the bucket 'users'" in capsys.readouterr().out) == is_named
            member.atomic("users").create_index(index)


@pytest.mark.slow
def test_stored_indexes_are_building_after_the_only_log_was_damaged(tmp_path: Path) -> None:
    """No other owner brings those writes back, and each may have been an entry."""
    index, original, copy = (
        dynamokv.Index[object]("city", field="city"),
        tmp_path / "a",
        tmp_path / "b",
    )
    with dynamokv.join("127.0.0.1:0", data_dir=original, partitions=4) as member:
        address = member.address
        member.atomic("users").create_index(index)
    with dynamokv.join(address, data_dir=original, partitions=4) as member:
        for number in range(50):
            member.atomic("users").put(f"{number}", {"city": "Rome"})
        shutil.copytree(original, copy)  # as after a crash
    log = max(copy.glob(f"{FileType.WAL.value}-*"))
    flip(log, 8 * len(log.read_bytes().rstrip(b"\0")) // 2)
    assert main(["abandon", str(copy), "--accept-loss"]) == 0
    with dynamokv.join(address, data_dir=copy, partitions=4) as member:
        users = member.atomic("users")
        assert [it.state for it in users.indexes()] == ["building"]
        users.create_index(index)
        assert 0 < len([*users.query("city", "Rome")]) == len([*users.keys()])


@pytest.fixture
def store(tmp_path: Path) -> Path:
    engine = LSMEngine(tmp_path / "store", background=False)
    engine.apply([(b"apple", b"red"), (b"pear", None)], sync=True)
    engine.close()
    return tmp_path / "store"


@pytest.mark.slow
def test_sound_files_exit_with_0(store: Path, capsys: pytest.CaptureFixture[str]) -> None:
    paths = sorted(map(str, store.iterdir()))
    assert main(["inspect", *paths]) == 0
    said = capsys.readouterr()
    assert said.err == ""
    lines = said.out.splitlines()
    assert [line for line in lines if not line.startswith(" ")] == [f"{path}:" for path in paths]
    assert "  batch 1 at 36: 2 rows, 28 bytes" in lines
    assert "apple" not in said.out
    assert main(["inspect", "--rows", *paths]) == 0
    said = capsys.readouterr()
    assert "    b'apple': b'red'\n    b'pear': deleted\n" in said.out


def test_damage_exits_with_1_and_shows_the_rest(
    store: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    paths = sorted(store.glob("*-*"))
    for path in paths:
        data = path.read_bytes()
        path.write_bytes(data[:-1])
        assert main(["inspect", *map(str, paths)]) == 1
        said = capsys.readouterr()
        assert said.out.count("DAMAGED") == 1
        assert said.out.count(":\n") == len(paths)
        path.write_bytes(data)


@pytest.mark.parametrize(("name", "status"), [("notes", 2), (".", 2), ("nowhere", 1), ("new", 1)])
def test_what_cannot_be_shown_is_one_line(
    name: str, status: int, store: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (store / "notes").write_text("text")
    log = next(store.glob("wal-*")).read_bytes()
    (store / "new").write_bytes(newer(log, FileKind.WAL))
    assert main(["inspect", str(store / name)]) == status
    said = capsys.readouterr()
    assert said.err.count("\n") == 1
    assert str(store) in said.err
