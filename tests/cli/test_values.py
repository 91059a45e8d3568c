"""Every value that the store takes passes through get, put, export and import unchanged."""

from __future__ import annotations

import io
import json
import math
import stat
import sys
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from pathlib import Path
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest

import dynamokv
from dynamokv.cli import main

pytestmark = pytest.mark.usefixtures("without_settings")

TEXTS = ["", "Zoë", "\x1b[31m\r\n\0\x9b\u2028", "$bytes", "$dict", "$stored", "$ref", "-", "AP8="]


@pytest.fixture
def kv():
    with dynamokv.join(partitions=4) as node:
        yield node


def atom(random):
    zone = timezone(timedelta(seconds=random.choice([0, 3600, -19_800, 561, -5])))
    return random.choice(
        [
            *(None, True, random.randrange(-9, 9), 1 << 70, 10**4300 - 1, 10**4300, -(10**5000)),
            *(random.random(), -0.0, math.inf, 1e300),
            *random.sample(TEXTS, 5),
            random.randbytes(3),
            date.fromordinal(random.randrange(1, 3_000_000)),
            datetime(2026, 1, 2, 3, 4, 5, random.choice([0, 6]), zone),
            Decimal(random.randrange(10**40)).scaleb(random.randrange(-50, 50)),
            UUID(int=random.getrandbits(128)),
        ]
    )


def hashable(random, depth):
    if not depth or random.random() < 0.6:
        return atom(random)
    return random.choice([tuple, frozenset])(hashable(random, depth - 1) for _ in range(2))


def value(random, depth=3):
    kind = random.choice([None, list, tuple, set, dict, str]) if depth else None
    items = range(random.randrange(4))
    if kind is None:
        return atom(random)
    if kind is set:
        return {hashable(random, 2) for _ in items}
    if kind is dict:
        return {atom(random): value(random, depth - 1) for _ in items}
    if kind is str:
        return {random.choice(TEXTS): value(random, depth - 1)}
    return kind(value(random, depth - 1) for _ in items)


def typed(found):
    """A form in which 1, 1.0 and True differ."""
    if isinstance(found, dict):
        return dict, frozenset((typed(key), typed(item)) for key, item in found.items())
    if isinstance(found, (set, frozenset)):
        return set, frozenset(map(typed, found))
    if isinstance(found, (list, tuple)):
        return type(found), tuple(map(typed, found))
    return type(found), found


def deepest(wrap):
    found = b"core"
    for _ in range(100):
        found = wrap(found)
    return found


def values(seed, count):
    random = Random(seed)
    deep = [deepest(lambda it: {1: it}), deepest(lambda it: (it,))]
    return [*(value(random) for _ in range(count)), *deep]


@pytest.mark.slow
def test_put_reads_back_what_get_prints(kv, capsys):
    sent = values(seed=1, count=200)
    for one in [sent[:-2], *sent[:5], *sent[-2:]]:
        kv["from"] = one
        assert main(["get", kv.address, "from", "--json"]) == 0
        assert main(["put", "--json", "--", kv.address, "to", capsys.readouterr().out]) == 0
        assert typed(kv["to"]) == typed(one)


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("name", ["keys.jsonl", "keys.cbor"])
def test_import_reads_back_what_export_writes(kv, tmp_path, name):
    sent = {f"key {number}": one for number, one in enumerate(values(seed=2, count=200))}
    kv.batch_put(sent).raise_for_errors()
    assert main(["export", kv.address, str(tmp_path / name), "--share", "1"]) == 0
    kv.batch_delete(sent).raise_for_errors()
    assert main(["import", kv.address, str(tmp_path / name)]) == 0
    assert typed(dict(kv.items())) == typed(sent)


@pytest.mark.sampled
@pytest.mark.parametrize("text", ['{"$ref": "a"}', '{"$set": {"a": 1}}', '{"$stored": 5}'])
def test_ordinary_json_with_a_dollar_sign_stays_as_it_is(kv, capsys, text):
    assert main(["put", "--json", kv.address, "key", text]) == 0
    assert kv["key"] == json.loads(text)
    assert main(["get", kv.address, "key"]) == 0
    assert capsys.readouterr().out == text + "\n"


@pytest.mark.sampled
@pytest.mark.parametrize(
    "text", ['{"$date": "soon"}', '{"$stored": "AP8="}', "[" * 100_000, "9" * 5000, '"\udcff"']
)
def test_a_value_that_cannot_be_read_is_one_line(kv, capsys, text):
    assert main(["put", "--json", kv.address, "key", text]) == 2
    assert capsys.readouterr().err.count("\n") == 1
    assert "key" not in kv


def test_raw_bytes_pass_through_pipes(kv, capsysbinary, monkeypatch):
    data = bytes(range(256))
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(data)))
    assert main(["put", "--raw", kv.address, "k\udcff", "-"]) == 0
    assert kv[b"k\xff"] == data
    assert main(["get", "--raw", kv.address, "k\udcff"]) == 0
    assert capsysbinary.readouterr().out == data


@pytest.mark.sampled
@pytest.mark.parametrize("options", [[], ["--atomic"]])
def test_a_value_of_another_serializer_is_copied_as_stored(kv, capsys, options):
    own = SimpleNamespace(dumps=lambda it: json.dumps(it).encode(), loads=json.loads)
    with dynamokv.connect([kv.address], serializer=own) as client:
        keys = client.atomic("") if options else client
        keys["from"] = ["tea"]
        assert main(["get", kv.address, "from", *options]) == 0
        assert main(["put", "--json", kv.address, "to", capsys.readouterr().out, *options]) == 0
        assert keys["to"] == ["tea"]


def test_text_is_escaped_on_a_terminal_only(kv, capsys, monkeypatch):
    kv["key"] = "a\x1b[2J\nb"
    assert main(["get", kv.address, "key"]) == 0
    monkeypatch.setattr(sys.stdout, "isatty", lambda: True)
    assert main(["get", kv.address, "key"]) == 0
    assert capsys.readouterr().out == "a\x1b[2J\nb\n" + "a\\x1b[2J\nb\n"


@pytest.mark.parametrize("mode", [0o600, 0o640])
def test_an_export_keeps_the_mode_and_the_link_of_its_file(kv, tmp_path: Path, mode):
    kv["key"] = 1
    file, link = tmp_path / "keys.jsonl", tmp_path / "latest"
    file.touch()
    file.chmod(mode)
    link.symlink_to(file)
    assert main(["export", kv.address, str(link)]) == 0
    assert link.is_symlink()
    assert stat.S_IMODE(file.stat().st_mode) == mode
    assert json.loads(file.read_text())["value"] == 1
