"""An import notices an export that has lost its end, and takes one that a user has filtered."""

import io
import json

import cbor2
import pytest

from dynamokv import UsageError, backup
from dynamokv.cli.commands import main
from dynamokv.import_export.positions import NUMBERED
from dynamokv.testing import Ring
from tests.documents import ROOT
from tests.import_export.test_exchange import exported, load

COUNT = NUMBERED + 3


@pytest.fixture(scope="module")
def lines():
    with Ring(1, partitions=4) as ring:
        ring[0].batch_put({f"key {it}": it for it in range(COUNT)})
        return exported(ring[0]).splitlines(keepends=True)


def checked(parts, **options):
    return len([*backup.preview(io.BytesIO(b"".join(parts)), **options)])


@pytest.mark.parametrize("format", ["jsonl", "json", "cbor"])
def test_an_export_that_is_cut_between_any_two_entries_is_refused(lines, format):
    """It was imported without an error, also if its exporter had died before the first byte."""
    parts = [cbor2.dumps(json.loads(it)) for it in lines] if format == "cbor" else lines
    for count in range(COUNT):
        with pytest.raises(UsageError, match="--accept-missing"):
            checked(parts[:count], format=format)
        assert checked(parts[:count], format=format, accept_missing=True) == count
    assert checked(parts, format=format) == COUNT


@pytest.mark.parametrize("format", backup.FORMATS)
def test_nothing_that_an_exporter_has_written_before_its_end_passes_for_a_whole_export(kv, format):
    kv.batch_put({f"key {it}": it for it in range(COUNT)})
    file, written = io.BytesIO(), set()
    backup.export_to(kv, file, format=format, progress=lambda _: written.add(file.getvalue()))
    assert len(written) > 1
    for data in written:
        with pytest.raises(UsageError, match="--accept-missing"):
            checked([data], format=format)


def test_a_filtered_export_needs_no_option(lines):
    for parts in (lines[:-1:2], lines[1:-1], lines[:5] + lines[6:-1], lines[-1:], lines[4:5]):
        assert checked(parts) == len(parts)


def test_a_cut_is_noticed_in_each_of_several_exports(lines):
    assert checked(lines + lines) == 2 * COUNT
    for parts, line in ((lines[:-1] + lines, COUNT - 1), (lines + lines[:2], COUNT + 2)):
        with pytest.raises(UsageError, match=f"after line {line}"):
            checked(parts)


def test_each_line_is_an_entry_and_most_have_no_position(lines):
    entries = [*map(json.loads, lines)]
    assert sorted(it["value"] for it in entries) == [*range(COUNT)]
    positions = [it.get("export_position") for it in entries]
    assert positions == [*range(1, NUMBERED + 1), None, None, "last"]


def test_the_golden_file_is_what_an_export_writes(kv):
    golden = (ROOT / "tests/golden/export-v6.jsonl").read_bytes()
    assert load(kv, golden).written == 3
    assert exported(kv, key=["ada", "bob", "eve"]) == golden


def test_the_command_takes_the_beginning_of_an_export_with_the_named_option(
    lines, tmp_path, capsys
):
    (tmp_path / "head.jsonl").write_bytes(b"".join(lines[:3]))
    command = ["import", str(tmp_path / "head.jsonl"), "--dry-run"]
    assert main(command) != 0
    assert "--accept-missing" in capsys.readouterr().err
    assert main([*command, "--accept-missing"]) == 0


def test_the_option_is_refused_for_a_file_that_cannot_be_an_export():
    with pytest.raises(UsageError, match="--accept-missing applies"):
        checked([b"key,value\na,1\n"], format="csv", accept_missing=True)


def test_an_import_of_a_cut_export_fails_after_it_has_written_the_entries(kv, lines):
    with pytest.raises(UsageError, match="cut off after line 4"):
        load(kv, b"".join(lines[:4]))
    assert load(kv, b"".join(lines))[1:] == (COUNT - 4, 4, 0)
