"""``index`` and ``query``, and the writes of commands to buckets with stored indexes."""

import json
import os
import shlex
from datetime import date

import pytest

import dynamokv
from dynamokv import Index
from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.cli.commands import main
from tests.cli.commands import Terminal

pytestmark = [pytest.mark.usefixtures("without_settings"), pytest.mark.slow]

AGES = {"ann": 9, "bob": 18, "cy": 40, "di": 65, "ed": 70}


@pytest.fixture(scope="module")
def kv():
    with dynamokv.join(partitions=4, durability="os") as kv:
        people = kv.atomic("people")
        people.batch_put({name: {"city": "Rome", "age": age} for name, age in AGES.items()})
        cities = 18, "18", date(2027, 1, 9), "Smith, Jo", ("a", 1), "stop!"
        people.batch_put({f"odd{at}": {"city": it, "age": "old"} for at, it in enumerate(cities)})
        people.ordered(b"\xff").put("\x1b[2J", {"city": "Oslo", "age": 1, "note": "\x9b\n"})
        people.create_index(Index("city", field="city", sort_by="age"))
        yield kv


@pytest.fixture
def run(kv, capsys):
    def run(line, status=0):
        command, *words = shlex.split(line)
        code, said = main([command, kv.address, *words]), capsys.readouterr()
        assert code == status, said
        return said

    return run


def keys_in(said):
    return " ".join(line.split("\t")[0] for line in said.out.splitlines())


def test_an_index_is_created_kept_by_commands_and_dropped(kv, run):
    posts = kv.atomic("posts")
    posts.put("a", {"tags": ["x", "y"], "at": {"day": 2}, "n": 0})
    create = "index --bucket posts create --each tags tag --sort-by at.day --sort-by n"
    assert "ready: 1 items" in run(create).out
    assert "ready" in run(create).out
    assert "posts   tag    ready  --each=tags --sort-by=at.day --sort-by=n" in run("index").out
    [listed] = json.loads(run("index list --bucket posts --json").out)
    assert listed in json.loads(run("index --json").out)
    value = """'{"tags": ["x"], "at": {"day": 1}, "n": 0}'"""
    assert run(f"put b {value} --json --atomic --bucket posts").err == ""
    assert [it.key for it in posts.query("tag", "x")] == ["b", "a"]
    assert run("delete a --atomic --bucket posts").err == ""
    assert "0 missing and 0 stale entries for 1 items" in run("index check tag --bucket posts").out
    for was_stored in (True, False):
        assert json.loads(run("index drop tag --bucket posts --json").out)["dropped"] is was_stored
    assert run("index --bucket posts").out == "no index is stored\n"


def test_ordinary_keys_are_named_as_the_reason_for_an_empty_index(kv, run):
    """After an import without --atomic, the index was ready and found nobody, without a word."""
    kv.bucket("guests").put("ada", {"city": "Rome"})
    assert "--atomic" in run("query city Rome --bucket guests", 2).err
    for line in ("index create city --field city", "index check city", "query city Rome"):
        assert "--atomic" in run(f"{line} --bucket guests").err
    assert run("query city Paris --bucket people").err == ""
    run("index drop city --bucket guests")


def test_duplicates_and_odd_items_are_named(kv, run):
    users = kv.atomic("users")
    users.batch_put({"a\n1": {"email": "x"}, "a\n2": {"email": "x"}, "odd": {"email": {}}})
    create = "index create email --bucket users --field email --unique"
    assert "duplicate: $'a\\x0a" in run(create, 4).out
    assert "building" in run("index --bucket users").out
    assert "IndexNotReady" in run("query email x --bucket users --timeout 500ms", 1).err
    [duplicate] = json.loads(run("index check email --bucket users --json", 4).out)["duplicates"]
    del users[duplicate["key"]]
    assert "left out: odd: " in run(create, 4).out
    [odd] = json.loads(run("index check email --bucket users --json", 4).out)["left_out"]
    assert odd["key"] == "odd"
    refused = run("""put new '{"email": "x"}' --json --atomic --bucket users""", 1)
    assert "UniqueViolation" in refused.err


def test_check_fails_for_a_missing_entry_until_it_is_repaired(kv, run):
    bucket, index = kv.atomic("unbuilt"), Index("n", field="n")
    bucket.put("a", {"n": 1})
    Internals(kv).run(
        bucket_catalog.change(Internals(bucket).scope, lambda it: it.with_index(index))
    )
    check = "index check n --bucket unbuilt"
    assert "1 missing" in run(check, 4).out
    assert "repaired" in run(f"{check} --repair").out
    assert "0 missing" in run(check).out


def test_a_terminal_gets_progress(kv, run, monkeypatch):
    kv.atomic("bar").batch_put({str(it): {"n": it} for it in range(3)})
    for words, unit in (
        ("create n --field n", "read"),
        ("check n", "checked"),
        ("drop n", "deleted"),
    ):
        monkeypatch.setattr("sys.stderr", terminal := Terminal())
        run(f"index {words} --bucket bar")
        assert unit in terminal.getvalue()
        assert terminal.getvalue().endswith("\r\x1b[K")


def test_an_index_by_a_function_refuses_commands_and_names_the_cure(kv, run):
    index = Index("size", len)
    words = kv.atomic("words", indexes=[index])
    words.create_index(index)
    words["a"] = "text"
    assert "(a function)" in run("index --bucket words").out
    for line in ("put a b --atomic", "delete a --atomic", "query size 4", "index check size"):
        assert "--field" in run(f"{line} --bucket words", 2).err
    assert words["a"] == "text"
    run("index drop size --bucket words")
    assert run("put a b --atomic --bucket words").err == ""


@pytest.mark.parametrize(
    ("line", "named"),
    [
        ("index make x", "'make'"),
        ("index list x", "--bucket"),
        ("index create x --field a", "--bucket"),
        ("index drop --bucket b", "drop email"),
        ("index create x --bucket b", "--each"),
        ("index create x --bucket b --field a..b", "'a..b'"),
        ("index check city --bucket people --unique", "--unique"),
        ("index create city --bucket people --field other", "'city'"),
        ("query city Rome", "--bucket"),
        ("query town Rome --bucket people", "'city'"),
        ("query city Rome --bucket people --after ann --json", "'ann'"),
        ("query city Rome --bucket people --stop 1 --through 2", "through"),
        ("query city 2027-01-09T12:00 --bucket people", "time zone"),
    ],
)
def test_a_mistake_is_named(run, line, named):
    said = run(line, 2)
    assert named in said.err
    assert not said.out


@pytest.mark.parametrize(
    ("words", "keys"),
    [
        ("Rome", "ann bob cy di ed"),
        ("Rome --start 18 --through 65 --reverse", "di cy bob"),
        ("Rome --stop 18 --start -1 --atomic", "ann"),
        ("Rome --equals 40", "cy"),
        ("18 --prefix ol", "odd0"),
        ("'\"18\"'", "odd1"),
        ("18 --text", "odd1"),
        ("2027-01-09", "odd2"),
        ("'Smith, Jo' --text", "odd3"),
        ("a,1", "odd4"),
        ("stop!", "odd5"),
        ("''", ""),
    ],
)
def test_a_query_takes_typed_values_and_bounds(run, words, keys):
    said = run(f"query city --bucket people {words}")
    assert (keys_in(said), said.err) == (keys, "")


def test_a_query_without_matches_says_which_words_were_no_text(run):
    said = run("query city 00100 --bucket people --json")
    assert json.loads(said.out) == []
    assert "00100 did not count as plain text" in said.err


def test_pages_follow_the_printed_cursor_and_the_last_has_none(run):
    pages, after = [], ""
    for _ in range(3):
        said = run(f"query city Rome --bucket people --limit 2 {after}")
        pages.append(keys_in(said))
        after = said.err.partition("add ")[2]
    assert (pages, after) == (["ann bob", "cy di", "ed"], "")
    whole = run("query city Rome --bucket people --limit 5 --json")
    first, *others = json.loads(whole.out)
    assert (first["value"], len(others), whole.err) == ({"city": "Rome", "age": 9}, 4, "")
    assert keys_in(run(f"query city Rome --bucket people --after {first['cursor']}"))[:3] == "bob"


def test_keys_and_values_stay_text(kv, run):
    item, value = run("query city Oslo --bucket people").out.removesuffix("\n").split("\t")
    assert item == r"--ordered=$'\xff' $'\x1b[2J'"
    assert value.isascii()
    assert json.loads(value)["note"] == "\x9b\n"
    [match] = json.loads(run("query city Oslo --bucket people --json").out)
    assert (match["partition_key"], match["key"]) == ({"$bytes": "/w=="}, "\x1b[2J")
    bucket = os.fsdecode(b"\xfe\x07")
    said = run(f"index create '\x1b' --field '\x07' --bucket {bucket}").out + run("index").out
    assert said.replace("\n", "").isprintable()
