"""``buckets``, ``top`` and ``explain``, as commands of their own and of ``manage.py``."""

import json
import os
import signal
import subprocess
import sys
from argparse import Namespace
from itertools import islice

import pytest

import dynamokv
from dynamokv.cli import watch
from dynamokv.cli.commands import main
from tests.cli.commands import start
from tests.support.small_rings import small_environment
from tests.waiting import until

pytestmark = pytest.mark.usefixtures("without_settings")


@pytest.fixture
def kv():
    with dynamokv.join("127.0.0.1:0") as kv:
        yield kv


@pytest.fixture
def run(kv, capsys):
    def run(command, *words):
        assert main([command, kv.address, *words]) == 0
        return capsys.readouterr()

    return run


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("key", ["a b's", "-x", "\x1b[2J\n\\'\u202e", b"\xff\x9b"])
def test_a_printed_key_stays_text_and_can_be_pasted_after_explain(kv, run, key):
    kv.atomic("b\x07").put(key, "x")
    listed = run("buckets").out
    pasted = listed[listed.rindex("--bucket") :]
    words = subprocess.check_output(["bash", "-c", f"printf '%s\\0' {pasted}"]).split(b"\0")[:-1]
    explained = run("explain", *map(os.fsdecode, words)).out
    assert f"{kv.address}  value" in explained
    assert (listed + explained).replace("\n", "").isprintable()
    assert json.loads(run("buckets", "--json").out)["buckets"][0]["keys"] == 1


@pytest.mark.slow
def test_a_printed_prefix_can_be_pasted_after_keys(kv, run):
    for key in ("a:1", "b:1"):
        kv.atomic("pages").put(key, "x")
    assert run("keys", "--bucket=pages", "--atomic", "a:").out == "a:1\n"


@pytest.mark.slow
def test_get_says_that_a_key_has_siblings_and_explain_lists_them(kv, run):
    context = kv.read("k").context
    kv.put("k", "a", context=context)
    assert run("get", "k") == ("a\n", "")
    kv.put("k", "b", context=context)
    out, err = run("get", "k")
    assert (out, "2 siblings" in err) == ("b\n", True)
    assert run("explain", "k").out.count(" sibling ") == 1
    assert [it.split()[-1] for it in run("buckets").out.splitlines()[:2]] == ["siblings", "1"]


def test_a_value_beside_a_newer_delete_is_listed_and_its_delete_is_no_miss(kv, run):
    carts = kv.bucket("carts", resolver="union")
    seen = carts.put("bob", []).context
    carts.put("bob", ["lamp"], context=seen)
    carts.put("bob", ["tea"], context=seen)
    assert run("get", "bob", "--bucket", "carts").out == '["tea"]\n'
    carts.delete("bob", context=seen)
    assert run("keys", "--bucket", "carts").out == "bob\n"
    assert kv.buckets() == ["carts"]
    assert run("delete", "bob", "--bucket", "carts").err == ""
    assert kv.buckets() == []


def test_watch_counts_the_siblings_that_it_does_not_show(kv, capsys):
    def notice():
        arguments = Namespace(
            key="k",
            bucket="",
            atomic=False,
            counters=False,
            ordered=None,
            partition_keys=False,
            sort_key=False,
        )
        with kv.watch("k", watch.ABSENT) as changes:
            until(lambda: watch._next_value(changes, kv, arguments), "the first value")
        return capsys.readouterr().err

    seen = kv.read("k").context
    kv.put("k", "a", context=seen)
    assert not notice()
    kv.put("k", "b", context=seen)
    assert "not shown: 1" in notice()
    kv.delete("k", context=seen)
    assert "not shown: 2" in notice()


def test_top_refuses_a_time_after_which_it_would_never_print(tmp_path, capsys):
    assert main(["top", str(tmp_path / "ring"), "--seconds", "inf"]) == 2
    assert "--seconds" in capsys.readouterr().err


@pytest.mark.slow
def test_an_estimate_is_marked(kv, run, monkeypatch):
    monkeypatch.setattr("dynamokv.cli.inspection.SAMPLE_ROWS", 20)
    kv.batch_put({f"k{it}": it for it in range(100)})
    assert "~ estimated" in run("buckets").out
    assert "~" not in run("buckets", "--all").out


@pytest.mark.slow
def test_a_member_that_is_down_is_named(kv, run, tmp_path):
    with dynamokv.join("127.0.0.1:0", seeds=[kv.address], data_dir=tmp_path) as other:
        address = other.address
    for words in (["buckets"], ["explain", "k"], ["top", "--seconds", "0.1"]):
        assert run(*words).out.splitlines()[-1].split() == [address, "down"]


@pytest.mark.slow
def test_top_refreshes_until_it_is_interrupted(kv, tmp_path):
    with start(tmp_path, "top", kv.address) as top:
        try:
            assert top.stdout.readline() == "\n"
            kv.put("hot\x1b", 1)
            assert any(line.endswith("$'hot\\x1b'\n") for line in islice(top.stdout, 20))
        finally:
            top.send_signal(signal.SIGINT)
        assert top.wait() == 0


@pytest.mark.slow
def test_keys_are_shown_to_a_client_key_and_to_no_stranger(tmp_path, capsys):
    listed = ""
    for name in ("member", "client", "stranger"):
        (tmp_path / name).touch(0o600)
        (tmp_path / name).write_text(dynamokv.new_secret())
        main(["keygen", "--public", str(tmp_path / name)])
        listed += f"{name} {capsys.readouterr().out}" * (name != "stranger")
    (keys := tmp_path / "keys").write_text(listed)
    with dynamokv.join(
        "127.0.0.1:0", secret_file=tmp_path / "member", authorized_keys=keys, engine="memory"
    ) as kv:
        kv.put("session-id", 1)
        for name, code in (("client", 0), ("stranger", 1)):
            url = f"dynamokv://{kv.address}?authorized_keys={keys}&secret_file={tmp_path / name}"
            assert bool(main(["buckets", url])) == code
            assert ("session-id" in capsys.readouterr().out) != code


SETTINGS = """
SECRET_KEY = "x"
INSTALLED_APPS = ["dynamokv.contrib.django"]
SESSION_ENGINE, SESSION_CACHE_ALIAS = "django.contrib.sessions.backends.cache", "other"
_ONE = {"BACKEND": "dynamokv.contrib.django.DynamoCache", "LOCATION": %r}
CACHES = {"default": _ONE, "other": _ONE | {"KEY_PREFIX": "shop", "VERSION": 3}}
CACHES["hashed"] = _ONE | {"KEY_PREFIX": "hashed", "KEY_FUNCTION": lambda key, *_: str(hash(key))}
"""

SITE = """
import io, json, os, django
from django.core.management import CommandError, call_command
django.setup()
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache, caches

def run(*words):
    call_command("dynamokv", *words, stdout=(out := io.StringIO()))
    return out.getvalue()

def state(*words):
    return json.loads(run("explain", "--json", *words))["owners"][0]["state"]

class Trap:
    def __reduce__(self):
        return os.mkdir, ("unpickled",)

cache.set("trap", Trap())
cache.set("large", os.urandom(2_000_000))
caches["other"].set("k", "v", version=7)
(session := SessionStore()).create()
assert state("trap") == state("--session", session.session_key) == "value"
assert state("k", "--cache", "other") == "missing"
assert state("k", "--cache", "other", "--version", "7") == "value"
assert state("--bucket=django:shop", "--atomic", "shop:7:k") == "value"
assert state(":1:trap") == state("a b") == "missing"
assert "$bytes" in run("get", "trap")
assert run("keys", "tr") == ":1:trap\\n"
assert "1.9 MiB" in next(it for it in run("buckets").splitlines() if it.endswith(":1:large"))
assert "1 of 1" in run("status", "--check")
run("put", "colour", "blue")
assert cache.get("colour") == "blue"
for command, alias in (("top", "nope"), ("keys", "hashed")):
    try:
        run(command, "--cache", alias)
    except CommandError as error:
        print(error.returncode)
"""


def in_site(folder, url, *words):
    (folder / "shop.py").write_text(SETTINGS % url)
    env = small_environment(DJANGO_SETTINGS_MODULE="shop")
    command = [sys.executable, *words]
    return subprocess.run(command, cwd=folder, env=env, capture_output=True, text=True, check=False)


@pytest.mark.slow
@pytest.mark.parametrize("is_client", [True, False])
def test_manage_py_takes_keys_as_the_cache_does_and_unpickles_nothing(kv, tmp_path, is_client):
    url = f"dynamokv://{kv.address if is_client else tmp_path / 'ring'}"
    done = in_site(tmp_path, url, "-c", SITE)
    assert done.stdout == "2\n2\n", done.stderr
    assert "KEY_FUNCTION" in done.stderr
    assert "'nope'" in done.stderr
    assert done.stderr.count("adds :1: itself") == 1
    assert "CacheKeyWarning" not in done.stderr
    assert not (tmp_path / "unpickled").exists()


@pytest.mark.slow
def test_manage_py_founds_no_ring(tmp_path):
    words = "-m", "django", "dynamokv", "status", "--timeout", "0.2", "--settings", "shop"
    done = in_site(tmp_path, f"dynamokv://{tmp_path}/ring", *words)
    assert (done.returncode, "no process runs" in done.stderr) == (1, True), done.stderr
    assert not list(tmp_path.glob("ring/**/MANIFEST*"))
