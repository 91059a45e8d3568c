"""Files as people, Windows and spreadsheets save them: each is imported as it was written, or is
refused with its cause."""

from __future__ import annotations

import csv
import io
import json

import pytest

from dynamokv.cli import main

pytestmark = pytest.mark.sampled

TABLE = 'id,name,city\n7,Ada Byron,London\n8,José,"Köln, DE"\n'
ROWS = [
    {"id": "7", "name": "Ada Byron", "city": "London"},
    {"id": "8", "name": "José", "city": "Köln, DE"},
]
LINES = "".join(
    json.dumps({"key": it["id"], "value": it}, ensure_ascii=False) + "\n" for it in ROWS
)

OF_ANY_TEXT = {
    "unchanged": str.encode,
    "mark": lambda text: text.encode("utf-8-sig"),
    "utf-16": lambda text: text.encode("utf-16"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "cr": lambda text: text.replace("\n", "\r").encode(),
    "mixed line ends": lambda text: text.replace("\n", "\r\n", 1).encode(),
    "no last line end": lambda text: text.rstrip().encode(),
    "blank lines": lambda text: ("\n" + text.replace("\n", "\n  \n")).encode(),
}


def saved(rows, **dialect):
    writer = csv.DictWriter(file := io.StringIO(newline=""), list(rows[0]), **dialect)
    writer.writeheader()
    writer.writerows(rows)
    return file.getvalue()


@pytest.fixture
def run(tmp_path, capsys):
    """Returns the values that a dry run prints, or its error."""

    def run(name, data):
        (path := tmp_path / name).write_bytes(data if type(data) is bytes else data.encode())
        words = ["--key-column", "id"] if name.lower().endswith(".csv") else []
        status = main(["import", "--dry-run", str(path), *words])
        out, err = capsys.readouterr()
        return err if status else [json.loads(it)["value"] for it in out.splitlines()[:-1]]

    return run


@pytest.mark.parametrize("form", OF_ANY_TEXT)
def test_the_form_of_the_text_changes_nothing(run, form) -> None:
    assert run("a.CSV", OF_ANY_TEXT[form](TABLE)) == ROWS
    assert run("a.jsonl", OF_ANY_TEXT[form](LINES)) == ROWS


@pytest.mark.parametrize(
    "text",
    [
        saved(ROWS, delimiter=";"),
        saved(ROWS, delimiter="\t"),
        saved(ROWS, quoting=csv.QUOTE_ALL),
        saved([dict(reversed(it.items())) for it in ROWS]),
        "sep=;\n" + saved(ROWS, delimiter=";"),
        TABLE.replace("\n", ",\n"),
        TABLE.replace("\n", "\n,,\n"),
        TABLE.replace("id,", "ID,"),
        TABLE.replace("id,name,", " id , name ,"),
        TABLE.replace(",", ", ").replace(",  ", ", "),
    ],
)
def test_the_dialect_of_a_table_changes_nothing(run, text) -> None:
    assert run("a.csv", text) == ROWS


@pytest.mark.parametrize(
    "cell",
    [
        *("", " Ada ", "\xa0", "Ada\xa0Byron", "a\tb", "a\r\nb", "a\0b", "e\u0301", "👩\u200d🔬"),
        *("007", "12.0", "1.234,5", "1E+3", "\uff11", "01/02/2024", "N/A", "#DIV/0!", "null"),
    ],
)
def test_a_cell_is_imported_as_it_is_written(run, cell) -> None:
    rows = [ROWS[0] | {"name": cell}, ROWS[1]]
    assert run("a.csv", saved(rows)) == rows
    assert run("a.jsonl", json.dumps({"key": "a", "value": cell}, ensure_ascii=False)) == [cell]


@pytest.mark.parametrize(
    ("name", "data", "named"),
    [
        ("a.csv", "Customers\n\n" + TABLE, "title"),
        ("a.csv", TABLE + "Total,2,\n", "totals"),
        ("a.csv", TABLE.encode("cp1252"), "UTF-8"),
        ("a.csv", "", "empty"),
        ("a.jsonl", LINES[:-5], "line 2"),
        ("a.jsonl", f"```json\n{LINES}```", "line 1"),
    ],
)
def test_other_files_are_refused_with_their_cause(run, name, data, named) -> None:
    assert named in run(name, data)
