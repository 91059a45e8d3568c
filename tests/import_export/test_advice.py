"""An option that an import advises works when it is pasted into a shell."""

from __future__ import annotations

import json
import re
import subprocess
from decimal import Decimal

import pytest

from dynamokv.bulk.plain_values import value_of
from dynamokv.cli import main
from tests.support import needs

pytestmark = [needs.program("bash"), pytest.mark.sampled]

NAMES = [
    "removeAfter" * 20,
    "valid until",
    "-deadline",
    "it's $HOME `id`",
    'a "b" \\c',
    "à\xa0jour",
]
WORD = r"""(?:\$?'[^']*'|"[^"]*"|[^\s,;'"])+"""
LATER = 4_000_000_000


def split(line):
    """The words that a shell makes of a line."""
    done = subprocess.run(["bash", "-c", f"printf '%s\\0' {line}"], capture_output=True, check=True)
    return done.stdout.decode().split("\0")[:-1]


def pasted(said, flag):
    """The words of the last advice with this option."""
    return split(re.findall(rf"(?:pass|with|or|are) ({flag}[ =]{WORD})", said)[-1])


def as_csv(*rows):
    return "".join(
        ",".join('"{}"'.format(it.replace('"', '""')) for it in row) + "\n" for row in rows
    )


@pytest.fixture
def run(tmp_path, capsys, caplog):
    """Checks a file, and returns its values, or None if it is refused, and what was said."""

    caplog.set_level("INFO", "dynamokv.backup")

    def run(data, *words):
        path = tmp_path / ("rows.csv" if type(data) is str else "rows.json")
        path.write_text(data if type(data) is str else json.dumps(data), encoding="utf-8")
        caplog.clear()
        failed = main(["import", str(path), "--dry-run", "--json", *words])
        out, err = capsys.readouterr()
        found = None if failed else [value_of(it["value"]) for it in json.loads(out)["first"]]
        return found, "\n".join([*caplog.messages, err])

    return run


@pytest.mark.parametrize("name", NAMES, ids=range(len(NAMES)))
@pytest.mark.parametrize("flag", ["--key-column", "--sort-column", "--expires-column"])
@pytest.mark.parametrize("format", ["json", "dynamodb", "csv"])
def test_a_misspelt_column_is_corrected(run, name, flag, format) -> None:
    """Long names were shortened with dots, and others were quoted for Python."""
    data = {
        "json": [{"id": "a", name: LATER}],
        "dynamodb": {"Items": [{"id": {"S": "a"}, name: {"N": str(LATER)}}]},
        "csv": as_csv(["id", name], ["a", str(LATER)]),
    }[format]
    others = [] if flag == "--key-column" else ["--key-column", "id"]
    found, said = run(data, *others, f"{flag}={name.upper()}s")
    assert found is None
    (row,), _ = run(data, *others, *pasted(said, flag))
    assert int(row[name]) == LATER


@pytest.mark.parametrize("format", ["csv", "cassandra"])
def test_a_misspelt_key_is_not_blamed_on_the_format(run, format) -> None:
    _, said = run("user id;n\na;1", "--format", format, "--key-column", "userid")
    found, _ = run("user id;n\na;1", "--format", format, *pasted(said, "--key-column"))
    assert found == [{"user id": "a", "n": "1"}]


@pytest.mark.parametrize("name", ["-ttl", "expires_at"])
@pytest.mark.parametrize(
    ("date", "count"), [(1_700_000_001, 2), (1_700_000_000_001, 1), ("2024-02-03", 1)]
)
def test_only_an_expiry_that_can_be_read_is_advised(run, name, date, count) -> None:
    """Milliseconds were advised as an expiry, and then refused."""
    data = [{"id": "a", name: date}]
    advised = re.findall(f"--expires-column[ =]{WORD}", run(data, "--key-column=id")[1])
    results = [run(data, "--key-column=id", *split(it))[0] for it in advised]
    assert results == [[], data][-count:]


@pytest.mark.parametrize("name", NAMES, ids=range(len(NAMES)))
def test_a_table_and_the_keys_of_its_model_can_be_named(run, name) -> None:
    keys = {"PartitionKey": {"AttributeName": name}}
    items = [{name: {"S": "a"}, "id": {"S": "b"}}]
    tables = [{"TableName": it, "KeyAttributes": keys, "TableData": items} for it in (name, "t")]
    data = {"DataModel": tables}
    table = pasted(run(data)[1], "--table")
    key = pasted(run(data, *table, "--key-column=id")[1], "--key-column")
    found, said = run(data, *table, *key)
    assert found == [{name: "a", "id": "b"}]
    assert "your keys" not in said


def test_a_long_list_of_columns_is_not_cut_off(run) -> None:
    names = [f"note {it:02}" for it in range(40)]
    columns = ", ".join(["id", *(f'"{it}"' for it in names), "age int"])
    data, words = "a,7" + ",x" * 40, ["--format=cassandra", "--key-column=id"]
    _, said = run(data, *words, "--columns", columns)
    found, _ = run(data, *words, *pasted(said, "--columns"))
    assert found == [{"id": "a", "age": 7} | dict.fromkeys(names, "x")]


@pytest.mark.parametrize(("data", "value"), [("a\tb,c", "b,c"), ("a;b|c", "b|c"), ("1| b", " b")])
def test_a_delimiter_can_be_pasted(run, data, value) -> None:
    words = ["--format=cassandra", "--key-column=id", "--columns=id, t"]
    (row,), _ = run(data, *words, *pasted(run(data, *words)[1], "--delimiter"))
    assert row["t"] == value


@pytest.mark.parametrize("name", NAMES, ids=range(len(NAMES)))
def test_the_types_that_are_advised_for_the_console_fit_all_rows(run, name) -> None:
    """Without a list in the file, numbers and booleans became text without a word."""
    data = as_csv(
        ["id", name, "sum", "open", "zip", "room", "tags", "day"],
        ["1", "9", "3", "false", "01067", "12", '{"a","b"}', "2026-01-02"],
        ["2", "null", "0.5", "", "10115", "12b", "null", ""],
    )
    words = ["--key-column=id", "--columns=day date"]
    found, said = run(data, *words)
    assert found[0][name] == "9"
    (first, second), said = run(data, *words, *pasted(said, "--columns"))
    assert [*first.values()] == [1, 9, 3, False, "01067", "12", {"a", "b"}, found[0]["day"]]
    assert [*second.values()] == [2, None, Decimal("0.5"), None, "10115", "12b", None, None]
    assert not said.strip()


@pytest.mark.parametrize("data", ["id,n\na,1", '"id","n"\n"a",1', '"id","n"\n"a","one"'])
def test_other_csv_gets_no_advice_on_types(run, data) -> None:
    found, said = run(data, "--key-column=id")
    assert (len(found), said) == (1, "")


@pytest.mark.parametrize(
    ("second", "words"),
    [
        ({"id": "plain"}, []),
        ({"id": {"S": "b"}, "m": {"M": {"a": 1, "b": {"S": "x"}}}}, []),
        ({"id": {"L": []}}, []),
        ({"Items": {"L": []}}, []),
        ({"Items": {"L": []}}, ["--expires-column=until"]),
    ],
)
def test_no_format_is_advised_that_leads_to_the_same_error(run, second, words) -> None:
    found, said = run({"Items": [{"id": {"S": "a"}}, second]}, "--key-column=id", *words)
    assert found is None
    assert "pass --format" not in said


@needs.program("jq")
@pytest.mark.parametrize("name", ["rows", "my-table's"])
def test_the_advised_jq_extracts_the_records(run, name) -> None:
    data = {name: [{"id": "a"}], "UnprocessedKeys": {}}
    command = split(re.search(f"jq {WORD}", run(data, "--key-column=id")[1])[0])
    records = subprocess.check_output(command, input=json.dumps(data), text=True)
    assert run(json.loads(records), "--key-column=id")[0] == [{"id": "a"}]


def test_one_of_several_exports_can_be_named(tmp_path, capsys) -> None:
    for name in ("may's", "june 1"):
        (tmp_path / name).mkdir()
        (tmp_path / name / "manifest-files.json").touch()
    assert main(["import", str(tmp_path), "--dry-run", "--key-column=id"])
    folder = split(capsys.readouterr().err.rpartition("such as ")[2])
    assert main(["import", *folder, "--dry-run", "--key-column=id"]) == 0
