"""The commands for backups, exports and imports."""

from __future__ import annotations

import io
import json
import logging
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

import dynamokv
from dynamokv.backup import Progress
from dynamokv.bulk.snapshot import RingSnapshot, SnapshotLost
from dynamokv.cli import main
from dynamokv.cli.backups import reporting
from tests.cli.commands import Terminal, start


@pytest.fixture
def kv() -> Iterator[dynamokv.Node]:
    """A ring with some keys."""
    with dynamokv.join(partitions=16, durability="os") as node:
        node.batch_put({f"key-{number}": number for number in range(100)})
        yield node


@pytest.fixture
def other() -> Iterator[dynamokv.Node]:
    """An empty ring of another name."""
    with dynamokv.join(cluster="other", partitions=16, durability="os") as node:
        yield node


@pytest.mark.slow
def test_the_commands_say_that_there_was_no_snapshot(kv, tmp_path, capsys, monkeypatch) -> None:
    def refuse(*_: object) -> None:
        lost = SnapshotLost("a member does not answer")
        lost.is_final = True
        raise lost

    kv.atomic("stock").put("pens", 7)
    place, file = str(tmp_path / "backups"), tmp_path / "keys.jsonl"
    assert main(["backup", kv.address, place, "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["consistent"] is True
    kv.atomic("stock").put("pens", 7)  # without a change, no snapshot is needed
    monkeypatch.setattr(RingSnapshot, "take", refuse)
    assert main(["backup", kv.address, place]) == 5
    assert main(["export", kv.address, str(file)]) == 5
    assert capsys.readouterr().err.count("does not answer") == 2
    assert not file.exists()
    kv.atomic("stock").put("pens", 7)
    assert main(["backup", kv.address, place, "--accept-no-snapshot"]) == 0
    assert main(["verify", place]) == 0
    assert capsys.readouterr().out.count("without a snapshot") == 2
    assert main(["backups", place]) == 0
    _, first, second, _ = capsys.readouterr().out.splitlines()
    assert (first.split()[-1], "no snapshot" in second) == ("yes", True)


@pytest.mark.slow
def test_a_ring_is_backed_up_and_restored(
    kv: dynamokv.Node, other: dynamokv.Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    place = str(tmp_path / "backups")
    names = []
    for number in range(3):
        kv.put("key-1", f"new {number}")
        assert main(["backup", kv.address, place, "--keep", "2"]) == 0
        said = capsys.readouterr()
        names.append(said.out.partition(":")[0])
        assert " 100 keys, " in said.out
        assert said.err == ""
    assert f"deleted: {names[0]}" in said.out
    assert main(["backups", place]) == 0
    table = [row.split()[:3] for row in capsys.readouterr().out.splitlines()]
    assert table == [["backup", "ring", "keys"], *([name, "dynamokv", "100"] for name in names[1:])]
    assert main(["verify", place]) == 0
    assert capsys.readouterr().out == f"{names[2]}: 100 keys, all sound\n"
    other.put("key-2", "mine")
    ring = [other.address, place, "--cluster", "other"]
    assert main(["restore", *ring, "--name", names[1]]) == 2
    assert "--keep-existing" in capsys.readouterr().err
    assert main(["restore", *ring, "--name", names[1], "--keep-existing"]) == 0
    assert capsys.readouterr().out == (
        f"{names[1]}: 99 keys added, 0 changed, 0 deleted; left as the ring has them: 1\n"
    )
    assert (other["key-1"], other["key-2"]) == ("new 1", "mine")
    assert main(["restore", *ring, "--overwrite"]) == 0
    assert (
        capsys.readouterr().out
        == f"{names[2]}: 0 keys added, 2 changed, 0 deleted; the same already: 98\n"
    )
    assert (other["key-1"], other["key-2"]) == ("new 2", 2)


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("name", ["keys.jsonl", "keys.cbor"])
def test_keys_are_exported_and_imported(
    name: str,
    kv: dynamokv.Node,
    other: dynamokv.Node,
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
) -> None:
    file = tmp_path / name
    assert main(["export", kv.address, str(file)]) == 0
    assert capsys.readouterr() == ("", "100 keys written\n")
    assert main(["import", other.address, str(file), "--cluster", "other"]) == 0
    assert capsys.readouterr().out == "100 keys written\n"
    assert dict(other) == dict(kv)
    assert [path.name for path in tmp_path.iterdir()] == [name]


@pytest.mark.slow
def test_standard_input_and_output_serve(
    kv: dynamokv.Node, other: dynamokv.Node, tmp_path: Path
) -> None:
    """As in a shell: export | import."""
    export = start(tmp_path, "export", kv.address)
    lines, errors = export.communicate()
    assert (export.returncode, errors) == (0, "100 keys written\n")
    assert {json.loads(line)["key"] for line in lines.splitlines()} == set(kv)
    load = start(tmp_path, "import", other.address, "--cluster", "other", stdin=subprocess.PIPE)
    out, err = load.communicate(lines)
    assert out == "100 keys written\n"
    assert [it.partition(":")[0] for it in err.splitlines()] == ["first item"]
    assert dict(other) == dict(kv)


def test_a_faulty_line_is_one_line(
    kv: dynamokv.Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "keys.jsonl"
    file.write_text('{"key": "a", "value": 1}\n{"key": "b"}\n')
    assert main(["import", kv.address, str(file)]) == 2
    first, said = capsys.readouterr().err.splitlines()
    assert first == 'first item: {"key": "a", "value": 1}'
    assert said.startswith("dynamokv: UsageError: line 2: the entry has no 'value' field; ")


def test_files_that_cannot_be_opened_are_named(
    kv: dynamokv.Node, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    nowhere = str(tmp_path / "nowhere" / "keys.jsonl")
    assert main(["import", kv.address, nowhere]) == 1
    assert f"{nowhere} cannot be read: No such file" in capsys.readouterr().err
    assert main(["export", kv.address, nowhere]) == 1
    assert f"{nowhere} cannot be written: No such file" in capsys.readouterr().err


@pytest.mark.parametrize(("done", "pace"), [(0.25, "50/s, 1.0 min to go"), (0.0, "50/s")])
def test_the_meter_shows_the_rate_and_the_time_left(done: float, pace: str) -> None:
    terminal = Terminal()
    with reporting(terminal, iter([100.0, 120.0]).__next__) as meter:
        meter(Progress(done, 1000, 0))
    assert f"] 1,000 keys, {pace}\x1b" in terminal.getvalue()


def test_the_meter_makes_room_for_a_warning() -> None:
    terminal = Terminal()
    with reporting(terminal, lambda: 0.0) as meter:
        meter(Progress(0.5, 1000, 0))
        logging.getLogger("dynamokv.backup").warning("retrying")
        assert terminal.getvalue().endswith("keys\x1b[K\r\x1b[K")


def test_the_meter_is_for_terminals_only() -> None:
    terminal, pipe = Terminal(), io.StringIO()
    for stream in (terminal, pipe):
        with reporting(stream, lambda: 0.0) as meter:
            meter(Progress(0.5, 1000, 2048))
            meter(Progress(0.6, 2000, 2048))
    assert terminal.getvalue() == (
        f"\r[{'#' * 12}{'.' * 12}] 1,000 keys, 2.0 KiB copied\x1b[K\r\x1b[K"
    )
    assert pipe.getvalue() == ""
    with reporting(terminal, lambda: 0.0) as meter:
        meter(Progress(1.0, 5, 0))
    assert f"[{'#' * 24}] 5 keys\x1b" in terminal.getvalue()
