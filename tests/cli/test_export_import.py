"""The commands export and import: their files, their formats and Redis."""

from __future__ import annotations

import gzip
import io
import json
import os
import signal
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.cli import main
from tests.support.redis_server import PASSWORD, redis_server


@pytest.fixture
def kv() -> Iterator[dynamokv.Node]:
    with dynamokv.join(partitions=16, durability="os") as node:
        yield node


@pytest.fixture
def open_umask() -> Iterator[None]:
    before = os.umask(0)
    yield
    os.umask(before)


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


def test_a_new_export_is_private_and_may_be_compressed(kv, tmp_path: Path, open_umask) -> None:
    kv.bucket("a").put("chosen", 1)
    kv.bucket("b").put("other", 1)
    file = tmp_path / f"{'x' * 240}.jsonl.gz"
    assert main(["export", kv.address, "--bucket", "a", str(file)]) == 0
    assert json.loads(gzip.decompress(file.read_bytes()))["key"] == "chosen"
    assert mode(file) == 0o600


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_a_stopped_export_leaves_the_old_file_and_nothing_else(
    kv, tmp_path: Path, monkeypatch, open_umask, number: int
) -> None:
    file, seen = tmp_path / "keys.jsonl", []
    file.write_text("old")

    def stopped(_: Any, part: Any, **__: Any) -> None:
        part.write(b"half")
        seen.extend((path.name[0], mode(path)) for path in tmp_path.iterdir() if path != file)
        if number == signal.SIGINT:
            raise KeyboardInterrupt
        signal.getsignal(number)(number, None)

    monkeypatch.setattr(backup, "export_to", stopped)
    assert main(["export", kv.address, str(file)]) == 128 + number
    assert seen == [(".", 0o600)]
    assert (list(tmp_path.iterdir()), file.read_text()) == ([file], "old")


def test_a_file_that_the_shell_has_opened_is_not_replaced(kv, tmp_path: Path, capfd) -> None:
    kv.put("a", 1)
    file, entry = tmp_path / "all.jsonl", '{"key": "a", "value": 1, "export_position": "last"}\n'
    file.write_text("earlier\n")
    with file.open("a") as opened:
        assert main(["export", kv.address, f"/dev/fd/{opened.fileno()}"]) == 0
        opened.write("later\n")
    assert file.read_text() == f"earlier\n{entry}later\n"
    assert main(["export", kv.address, "/dev/stdout"]) == 0
    assert capfd.readouterr().out == entry


def test_an_export_without_its_ring_does_not_pass_for_an_empty_one(kv, tmp_path, capfd) -> None:
    """In a pipe, the import then succeeded without any key."""
    assert main(["export", str(tmp_path / "no ring")]) != 0
    with pytest.raises(dynamokv.UsageError):
        backup.import_from(kv, io.BytesIO(capfd.readouterr().out.encode()))


def test_an_export_is_what_its_name_says(kv, tmp_path: Path, capsys) -> None:
    for name, named in {
        "a.csv": "cannot be CSV",
        "a.tsv.gz": "cannot be CSV",
        "a/": "directory",
    }.items():
        assert main(["export", kv.address, f"{tmp_path}/{name}"]) == 2
        assert named in capsys.readouterr().err
    assert not list(tmp_path.iterdir())


def test_a_closed_standard_input_is_named(kv, capsys, monkeypatch) -> None:
    monkeypatch.setattr("sys.stdin", None)
    assert main(["import", kv.address]) == 2
    assert "standard input is closed" in capsys.readouterr().err


@pytest.mark.slow
def test_the_name_of_a_file_gives_its_format(kv, tmp_path: Path, monkeypatch) -> None:
    for name, data in {
        "a.CSV.gz": gzip.compress(b"key;value\r\ncsv;1\r\n"),
        "a.tsv": b"key\tvalue\ntsv\t1\n",
        "a.json": b'{"object": 1}',
        "a.txt": b'{"key": "lines", "value": 1}\n',
    }.items():
        (tmp_path / name).write_bytes(data)
        assert main(["import", kv.address, "--bucket", "b", str(tmp_path / name)]) == 0
    piped = gzip.compress(b'[{"key": "piped", "value": 1}]')
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(piped)))
    assert main(["import", kv.address, "--bucket", "b"]) == 0
    assert dict(kv.bucket("b")) == {"csv": "1", "tsv": "1", "object": 1, "lines": 1, "piped": 1}


def test_an_import_from_redis_says_what_became_of_all_keys(kv, capsys, monkeypatch) -> None:
    with redis_server() as server:
        server.client.mset({"n:1": 41, "other": "x"})
        server.client.sadd("n:set", 1)
        words = ["--atomic", "--match", "n:*", "--accept-missing"]
        assert main(["import", kv.address, *words, server.url]) == 0
        out, err = capsys.readouterr()
        assert 'first item: {"key": "n:1", "value": 41' in err
        assert out.splitlines() == [
            "1 keys written",
            "integers are int, other values are bytes (--text makes them str)",
            "1 keys not copied (set: 1)",
        ]
        assert kv.atomic("").incr("n:1") == 42
        monkeypatch.setenv("DYNAMOKV_NODES", kv.address)
        assert main(["import", server.url, "--text", "--ordinary"]) != 0
        assert "--accept-missing" in capsys.readouterr().err
        assert (
            main(["import", server.url, "--text", "--ordinary", "--json", "--accept-missing"]) == 0
        )
        assert json.loads(capsys.readouterr().out)["unsupported"] == {"set": 1}
        assert dict(kv) == {"n:1": "41", "other": "x"}


@pytest.mark.slow
def test_the_keys_of_an_adapter_go_there_and_back(kv, capsys) -> None:
    with redis_server() as server:
        ring = f"dynamokv://{kv.address}"
        server.client.mset({"shop:1:visits": 41, "celery-task-meta-7": "{}"})
        assert main(["import", ring, server.url, "--for", "django"]) == 2
        assert "--key-prefix" in capsys.readouterr().err
        options = ["--for", "django", "--key-prefix", "shop"]
        assert main(["import", ring, server.url, *options]) == 0
        out, err = capsys.readouterr()
        assert 'first item: {"bucket": "django:shop", "key": "' in err
        assert '..."}' in err
        assert out.splitlines() == [
            "1 keys written",
            "atomic buckets: django:shop",
            "1 keys not copied (for celery: 1)",
        ]
        assert kv.atomic("django:shop").incr("shop:1:visits") == 42
        assert main(["export", ring, server.url, *options]) == 0
        assert "left as Redis has them: 1 (--overwrite" in capsys.readouterr().err
        assert main(["export", ring, server.url, *options, "--overwrite"]) == 0
        assert server.client.get("shop:1:visits") == b"42"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("words", "named"),
    [
        ("import URL RING", "the ring comes first"),
        ("import RING URL URL", "unrecognized arguments: unix://...@"),
        ("import RING URL --format csv", "--format applies to a file"),
        ("import RING --match a", "apply to a Redis server"),
        ("import RING --one-node", "apply to a Redis server"),
        ("export RING --accept-missing", "applies to a Redis server"),
        ("import RING otherURL", "only redis://, rediss:// and unix:// URLs"),
        ("export RING URL", "cannot be written to a URL"),
        ("export RING URL", "add --for"),
        ("export URL RING --for django", "the ring comes first"),
        ("export RING --for django", "--for needs a Redis server"),
        ("export RING --overwrite", "--overwrite applies to a Redis server"),
        ("export RING URL --for django --bucket a --bucket b", "the one bucket"),
        ("import RING --for django", "--for needs a Redis server"),
        ("import RING URL --for rails", "flask-session"),
        ("import RING URL --for django --text", "do not apply with --for"),
        ("import RING URL --key-prefix a", "only with --for"),
    ],
)
def test_misplaced_arguments_are_refused_without_the_password(
    kv, tmp_path: Path, capsys, words: str, named: str
) -> None:
    url = f"unix://:{PASSWORD}@{tmp_path}/socket?password={PASSWORD}"
    assert main([it.replace("RING", kv.address).replace("URL", url) for it in words.split()]) == 2
    said = capsys.readouterr().err
    assert named in said
    assert PASSWORD not in said


@pytest.mark.slow
def test_a_model_names_its_keys_and_the_first_item_is_printed(kv, tmp_path: Path, capsys) -> None:
    keys = {"PartitionKey": {"AttributeName": "id"}, "SortKey": {"AttributeName": "n"}}
    items = [{"id": {"S": "a"}, "n": {"S": it}} for it in "xy"]
    model = [{"TableName": it, "KeyAttributes": keys, "TableData": items} for it in "tu"]
    (path := tmp_path / "model.json").write_text(json.dumps({"DataModel": model}))
    assert main(["import", kv.address, str(path), "--bucket=model", "--table=u", "--json"]) == 0
    out, err = capsys.readouterr()
    assert json.loads(out)["written"] == 2
    _, first = err.split("first item: ")
    assert json.loads(first.splitlines()[0])["value"] == kv.bucket("model").ordered("a")["x"]
