"""Keys from a shell, results as JSON, and the page."""

from __future__ import annotations

import io
import json
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import httpx2
import pytest

import dynamokv
from dynamokv.cli import main
from tests.api.sets.test_sets import Salted
from tests.cli.commands import start
from tests.documents import clean_environment


@pytest.fixture(autouse=True)
def environment(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in set(os.environ) - set(clean_environment()):
        monkeypatch.delenv(name)


@pytest.fixture(scope="module")
def kv() -> Iterator[dynamokv.Node]:
    with dynamokv.join(durability="os") as node:
        yield node


@pytest.mark.slow
def test_put_get_and_delete(
    kv: dynamokv.Node, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    ring = kv.address
    assert main(["put", ring, "greeting", "hello world"]) == 0
    assert main(["get", ring, "greeting"]) == 0
    assert capsys.readouterr().out == "hello world\n"
    assert main(["put", "--json", ring, "cart", '["tea", 2]']) == 0
    assert kv["cart"] == ["tea", 2]
    assert main(["get", "--json", ring, "cart"]) == 0
    assert json.loads(capsys.readouterr().out) == ["tea", 2]
    monkeypatch.setattr("sys.stdin", io.StringIO("from a pipe"))
    assert main(["put", ring, "piped", "-", "--bucket", "texts", "--ttl", "60"]) == 0
    assert kv.bucket("texts").get("piped") == "from a pipe"
    assert main(["delete", ring, "greeting"]) == 0
    assert main(["get", ring, "greeting"]) == 3
    assert capsys.readouterr().out == ""


@pytest.mark.slow
def test_a_ring_with_a_secret(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    file = tmp_path / "secret"
    file.touch(0o600)
    file.write_text(dynamokv.new_secret())
    with dynamokv.join("127.0.0.1:0", secret_file=file, engine="memory") as kv:
        for words in (
            ["put", kv.address, "k", "v"],
            ["get", kv.address, "k"],
            ["status", kv.address],
        ):
            assert main([*words, "--secret-file", str(file)]) == 0
    assert capsys.readouterr().out.startswith("v\nring 'dynamokv' is well")


def test_atomic_keys(kv: dynamokv.Node, capsys: pytest.CaptureFixture[str]) -> None:
    kv.atomic("stock").incr("apples", 3)
    assert main(["get", kv.address, "apples", "--atomic", "--bucket", "stock"]) == 0
    assert capsys.readouterr().out == "3\n"


def test_a_value_that_is_not_json_is_named(
    kv: dynamokv.Node, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["put", "--json", kv.address, "key", "{broken"]) == 2
    assert "not JSON" in capsys.readouterr().err


def test_results_for_programs(kv: dynamokv.Node, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["plan", kv.address, "--joining", "1", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["moving"] > 0
    assert main(["keygen", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["secret"].startswith("dynamokv-secret-")


@pytest.mark.slow
def test_the_page(kv: dynamokv.Node, tmp_path_factory: pytest.TempPathFactory) -> None:
    with start(tmp_path_factory.mktemp("page"), "page", kv.address) as process:
        try:
            assert process.stdout is not None
            url = process.stdout.readline().strip()
            assert url.startswith("http://127.0.0.1:")
            found = httpx2.get(f"{url}status.json", timeout=20).json()
            assert found["status"]["node_id"] == kv.node_id
            assert found["metrics"]["requests"] >= 0
        finally:
            process.terminate()


def test_keys_are_listed_one_a_line_or_as_json(kv, capsys):
    names = ["user:1", "user:\x1b[31m\n2", b"user:\xff", "other"]
    kv.bucket("listed").batch_put(dict.fromkeys(names, 1))
    words = ["keys", kv.address, "user:", "--bucket", "listed"]
    assert main(words) == 0
    lines = capsys.readouterr().out.splitlines()
    assert sorted(lines) == ["user:1", r"user:\x1b[31m\n2", r"user:\xff"]
    assert main([*words, "--json"]) == 0
    found = json.loads(capsys.readouterr().out)
    assert sorted(found, key=str) == [names[1], names[0], {"$bytes": "dXNlcjr/"}]
    assert main([*words, "--limit", "2"]) == 0
    assert capsys.readouterr().out.splitlines() == lines[:2]


def test_on_a_terminal_a_listed_key_can_be_pasted_into_a_shell(kv, capsys, monkeypatch):
    names = [b"user:1", b"a b", b"$HOME's", b"\x1b[31m\n2", b"\xff", "é".encode()]
    kv.bucket("pasted").batch_put(dict.fromkeys(names, 1))
    monkeypatch.setattr("sys.stdout.isatty", lambda: True)
    assert main(["keys", kv.address, "--bucket", "pasted"]) == 0
    words = " ".join(capsys.readouterr().out.splitlines())
    assert words.isprintable()
    pasted = subprocess.check_output(["bash", "-c", rf"printf '%s\0' {words}"])
    assert sorted(pasted.split(b"\0")[:-1]) == sorted(names)


def test_a_pattern_gets_a_hint_unless_keys_begin_with_it(kv, capsys):
    words = ["keys", kv.address, "user:*", "--bucket", "patterns", "--atomic"]
    assert main(words) == 0
    said = capsys.readouterr()
    assert (said.out, "use the prefix user:\n" in said.err) == ("", True)
    kv.atomic("patterns")["user:*:name"] = 1
    assert main(words) == 0
    assert capsys.readouterr() == ("user:*:name\n", "")


def test_delete_removes_a_set(kv):
    kv.sets("deleted sets").add("ada", "tea")
    assert main(["delete", kv.address, "ada", "--bucket", "deleted sets"]) == 0
    assert kv.sets("deleted sets").get("ada") == set()


def test_a_ttl_takes_a_unit(kv):
    assert main(["put", kv.address, "brief", "value", "--ttl", "5min"]) == 0
    assert 200 < kv.read("brief").ttl <= 300


def test_get_prints_a_set(kv: dynamokv.Node, capsys: pytest.CaptureFixture[str]) -> None:
    get = ["get", kv.address, "ada", "--bucket"]
    kv.sets("sets").add("ada", "tea")
    with dynamokv.connect([kv.address], serializer=Salted()) as client:
        client.sets("salted").add("ada", "tea")
    assert (main([*get, "sets"]), main([*get, "salted"])) == (0, 0)
    plain, salted = map(json.loads, capsys.readouterr().out.splitlines())
    assert plain == {"$set": ["tea"]}
    assert [list(item) for item in salted["$set"]] == [["$stored"]]
    kv.sets("sets").discard("ada", "tea")
    assert main([*get, "sets"]) == 3


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("options", [[], ["--atomic"], ["--bucket", "cache"]])
def test_a_miss_names_the_buckets_that_have_keys(capsys, options):
    """A Django cache looked empty, and its entry deleted."""
    with dynamokv.join(partitions=4) as kv:
        kv.atomic("django")["price"] = 12
        for command, status in (("keys", 0), ("get", 3), ("delete", 0)):
            assert main([command, kv.address, "price", *options]) == status
            said = capsys.readouterr()
            assert (said.out, said.err.endswith("--bucket django --atomic\n")) == ("", True)
        assert main(["put", kv.address, "price", "1", *options]) == 0
        assert main(["delete", kv.address, "price", *options]) == 0
        assert capsys.readouterr() == ("", "")
