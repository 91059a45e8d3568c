"""The commands with ordered items and counters."""

import io
import json
import os
import re
import shlex
import subprocess

import pytest

import dynamokv
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.inspection.activity import RingActivity
from dynamokv.api.inspection.census import census
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.api.large.heads import PARTS_BUCKET
from dynamokv.cli import inspection
from dynamokv.cli.commands import main
from tests.cli.commands import start
from tests.support import needs
from tests.support.dead_callers import BEFORE, abandon_transfer
from tests.support.indexed import indexed
from tests.waiting import until

pytestmark = [pytest.mark.usefixtures("without_settings"), pytest.mark.slow]

LOBBY, VIEWS = "--bucket=chat --ordered='the lobby'", "--bucket=views --counters"


@pytest.fixture
def kv():
    with dynamokv.join("127.0.0.1:0", partitions=8) as kv:
        yield kv


@pytest.fixture
def run(kv, capsys):
    def run(line, status=0):
        command, *words = shlex.split(line)
        assert main([command, kv.address, *words]) == status
        return capsys.readouterr()

    return run


def fill(kv):
    kv.bucket("chat").ordered("the lobby").batch_put({it: it for it in "abcd"}).raise_for_errors()
    kv.counters("views").incr("page:home", 7)
    kv.counters("views").incr("page:zero", 0)


def test_items_are_written_read_listed_and_deleted(kv, run):
    run(f"put {LOBBY} e hello")
    fill(kv)
    kv.sets("chat").add("e", "another key")
    assert run(f"get {LOBBY} e") == ("hello\n", "")
    assert run(f"delete {LOBBY} c") == ("", "")
    assert run(f"keys {LOBBY}").out.split() == [*"abde"]
    assert run(f"keys {LOBBY} --reverse --limit 2").out.split() == [*"ed"]
    assert json.loads(run(f"keys {LOBBY} --start b --stop e --json").out) == [*"bd"]
    assert run("keys --bucket chat --partition-keys").out == "the lobby\n"
    assert "--ordered" in run("keys --reverse", 2).err


def test_an_item_is_watched(kv, tmp_path):
    fill(kv)
    with start(tmp_path, "watch", kv.address, *shlex.split(LOBBY), "a") as watch:
        assert watch.stdout.readline() == "a\n"
        kv.bucket("chat").ordered("the lobby").put("a", "new")
        assert watch.stdout.readline() == "new\n"


def test_counters_are_read_listed_and_deleted(kv, run):
    fill(kv)
    assert [run(f"get {VIEWS} page:{it}").out for it in ("home", "zero")] == ["7\n", "0\n"]
    assert run(f"delete {VIEWS} page:zero") == ("", "")
    assert run(f"get {VIEWS} page:zero", 3).out == ""
    assert "nothing to delete" in run(f"delete {VIEWS} page:zero").err
    assert run(f"keys {VIEWS}").out == "page:home\n"
    assert f"{kv.address}  deleted" in run(f"explain {VIEWS} page:zero").out
    assert "--bucket" in run("keys --counters", 2).err


def test_a_miss_names_the_option_for_what_the_bucket_has(kv, run):
    fill(kv)
    assert "--ordered='the lobby'" in run("keys --bucket chat").err
    assert "--counters" in run("get --bucket views page:other", 3).err
    assert "--bucket chat, --bucket views" in run("keys").err
    assert "without --atomic" in run("get --bucket chat --atomic a", 3).err


@needs.program("bash")
@pytest.mark.parametrize("name", ["a\n", "-a", "it's $a\\", b"\xffa", "\xe9\xa0"])
def test_the_names_in_hints_can_be_pasted_into_a_shell(kv, run, name):
    def pasted(pattern, line, status=0):
        hint = re.search(pattern, run(line, status).err)[1]
        words = subprocess.check_output(["bash", "-c", rf"printf '%s\0' {hint}"])
        return shlex.join(map(os.fsdecode, words.split(b"\0")[:-1]))

    kv.bucket(name).ordered(name).put(name, 1)
    bucket = pasted("have keys: (.*)", "keys")
    keys = f"keys {bucket} " + pasted(r"as with (.*) \(see", f"keys {bucket}")
    prefix = pasted("use the prefix (.*)", f"{keys} -- {shlex.quote(os.fsdecode(name))}*", 0)
    assert run(f"{keys} -- {prefix}").out.count("\n") == 1


def test_a_plain_bound_among_sort_keys_gets_a_hint_of_the_option(kv, run):
    kv.bucket("days").ordered("ada")[dynamokv.sort_key(10)] = 1
    keys = "keys --bucket days --ordered ada --stop 11"
    assert "--sort-key" in run(keys).err
    assert run(f"{keys} --sort-key").out.count("\n") == 1


def test_what_buckets_prints_can_be_pasted_after_explain(kv, run):
    fill(kv)
    listed = run("buckets").out
    for named in (LOBBY, f"{LOBBY} a", f"{VIEWS} page:", f"{VIEWS} page:home"):
        assert f"  {named}\n" in listed
    assert run(f"explain {LOBBY} a").out.startswith(f"{LOBBY} a is in partition")
    explained = run(f"explain {VIEWS} page:home").out
    assert f"{kv.address}  value" in explained
    assert "\n  share " in explained
    assert "$bytes" not in run("buckets --json").out


def test_top_shows_hot_items_and_counters_and_the_widest_partition_keys(kv):
    activity, internals = RingActivity(kv, 10), Internals(kv)
    internals.run(activity.begin())
    fill(kv)
    assert len(list(kv.bucket("chat").ordered("the lobby").items())) == 4
    shown = "\n".join(inspection._top_lines(internals.run(activity.measure(0.1))))
    for part in (f"{LOBBY} a\n", f"{VIEWS} page:home\n", "not all items are counted"):
        assert part in shown
    assert "\\x" not in shown
    until(lambda: internals.run(activity.measure(0.3))["widest_complete"], "the search ends")
    found = internals.run(activity.measure(0.1))
    assert any(it.startswith("4 ") and it.endswith(LOBBY) for it in inspection._top_lines(found))


def test_a_missing_number_is_named_as_its_sort_key(kv, run):
    """An imported item was missed by its number, and the hint pointed to other buckets."""
    kv.bucket("chat").ordered("the lobby").put(dynamokv.sort_key(7), "tea")
    for line, status in ((f"get {LOBBY} 7", 3), (f"get {LOBBY} 7.0", 3), (f"delete {LOBBY} 7", 0)):
        assert run(line, status).err.endswith("try 'p500.7!'\n")
    for key in ("8", "1e9999", "nan"):
        assert "try" not in run(f"get {LOBBY} {key}", 3).err
    assert run(f"get {LOBBY} 'p500.7!'").out == "tea\n"


EVENTS = "--bucket=events --atomic --ordered=ada"


def test_atomic_items_are_written_read_listed_and_deleted(kv, run):
    for key in "abc":
        run(f"put {EVENTS} {key} hello")
    assert [*kv.atomic("events").ordered("ada")] == [*"abc"]
    assert run(f"get {EVENTS} a") == ("hello\n", "")
    assert run(f"delete {EVENTS} b") == ("", "")
    assert run(f"keys {EVENTS} --reverse --limit 2").out.split() == [*"ca"]
    assert run("keys --bucket events --atomic --partition-keys").out == "ada\n"
    for options in ("--atomic", "--ordinary --ordered ada"):
        assert "--atomic --ordered=ada" in run(f"get --bucket events {options} a", 3).err
    kv.atomic("events").ordered("ada")[dynamokv.sort_key(7)] = 1
    assert "sort_key(7)" in run(f"get {EVENTS} 7", 3).err
    assert "--counters" in run("get --bucket events --atomic --counters a", 2).err


def test_an_atomic_item_is_watched(kv, tmp_path):
    kv.atomic("events").ordered("ada")["a"] = "old"
    with start(tmp_path, "watch", kv.address, *EVENTS.split(), "a") as watch:
        assert watch.stdout.readline() == "old\n"
        kv.atomic("events").ordered("ada")["a"] = "new"
        assert watch.stdout.readline() == "new\n"


def test_a_sample_counts_all_atomic_items(kv, run):
    kv.atomic("events").batch_put({str(it): it for it in range(50)}).raise_for_errors()
    events = indexed(kv, "events", [dynamokv.Index("number", lambda it: it)])
    for name in ("ada", *"bcdefghij"):
        events.ordered(name).batch_put(dict.fromkeys(name, 1)).raise_for_errors()
    found = Internals(kv).run(census(kv, 1, 5, lambda *_: None))
    exact = {it["kind"]: it["keys"] for it in found["buckets"] if not it["estimate"]}
    assert exact == {"atomic ordered": 11, "indexes": 50 + 11}
    assert re.search(f"(?m)^ *2 .*{EVENTS} *$", run("buckets").out)


def test_explain_names_the_primary_of_a_held_key_and_leaves_it_held(kv, run):
    bank = kv.atomic("events").ordered("ada")
    bank.batch_put(BEFORE).raise_for_errors()
    abandon_transfer(kv, bank, committed=False)
    assert f"{EVENTS} ada" in run(f"explain {EVENTS} bob").out
    found = json.loads(run(f"explain {EVENTS} bob --json").out)
    assert (found["owners"][0]["state"], found["held_by"]["key"]) == ("held", "ada")
    assert run(f"get {EVENTS} bob").out == "5\n"
    assert bank.explain("bob")["held_by"] is None


def test_commands_take_the_parts_of_a_sort_key(kv, run):
    parts = f"{LOBBY} --sort-key"
    for key in ("-5", "9", "10", "2027-01-09T12:00Z,tea"):
        run(f"put {parts} {key} hello")
    assert run(f"keys {parts} --start 9 --stop 11").out.split() == ["p500.9!", "p501.1!"]
    assert run(f"keys {parts} 2027-01-09T13:00+01:00").out.endswith("!stea!\n")
    assert "--sort-key" in run(f"get {LOBBY} 2027-01-09T12:00Z,tea", 3).err
    assert run(f"get {parts} -5") == ("hello\n", "")
    assert run(f"delete {parts} 9") == ("", "")
    assert "deleted" in run(f"explain {parts} 9").out


def test_commands_find_the_kind_of_a_key(kv, run):
    """A put without --atomic made a second key, which only the command get showed."""
    devices, items = kv.atomic("devices"), kv.atomic("events").ordered("ada")
    for bucket, named in ((devices, "--bucket=devices"), (items, "--bucket=events --ordered=ada")):
        bucket["d1"] = "wrong"
        assert run(f"put {named} d1 corrected") == ("", "")
        assert (bucket["d1"], run(f"get {named} d1").out) == ("corrected", "corrected\n")
        assert "--atomic" in run(f"explain {named} d1").out
        assert run(f"delete {named} d1") == ("", "")
        assert "d1" not in bucket
    assert not [*kv.bucket("devices").keys(), *kv.bucket("events").partition_keys()]


def test_counters_and_sets_are_found_and_not_overwritten(kv, run):
    kv.counters("views").incr("a", 7)
    kv.sets("tags").add("a", "tea")
    for bucket, kind, shown in (("views", "counter", "7"), ("tags", "set", '{"$set": ["tea"]}')):
        assert kind in run(f"put --bucket {bucket} a 1", 2).err
        assert kind in run(f"put --bucket {bucket} new 1", 2).err
        assert run(f"get --bucket {bucket} a").out == shown + "\n"
        assert "  value" in run(f"explain --bucket {bucket} a").out
        assert run(f"delete --bucket {bucket} a") == ("", "")
        run(f"get --bucket {bucket} a", 3)


def test_a_key_of_two_kinds_needs_an_option(kv, run):
    kv.atomic("devices")["d1"], kv.bucket("devices")["d1"] = "real", "stray"
    for command in ("get", "explain", "delete", "put"):
        line = f"{command} --bucket devices d1 {'x' * (command == 'put')}"
        assert "--ordinary or --atomic" in run(line, 2).err
    run("delete --bucket devices d1 --ordinary")
    assert run("get --bucket devices d1").out == "real\n"
    assert "--atomic" in run("explain --bucket devices d1").out


def test_a_write_with_the_wrong_option_is_refused(kv, run):
    kv.bucket("devices")["d1"] = "old"
    for line in ("put --bucket devices d1 new", "delete --bucket devices d1"):
        assert "pass --ordinary" in run(f"{line} --atomic", 2).err
        run(f"{line} --ordinary")
    assert "d1" not in kv.atomic("devices")
    assert "d1" not in kv.bucket("devices")


def test_a_new_key_among_other_kinds_needs_an_option(kv, run):
    fill(kv)
    kv.atomic("devices")["d1"] = kv.atomic("events").ordered("ada")["a"] = 1
    assert "--ordered" in run("put --bucket chat new 1", 2).err
    for named in ("--bucket devices", "--bucket events --ordered bob"):
        assert "--atomic" in run(f"put {named} new 1", 2).err
        run(f"put {named} new 1 --atomic")
    run("put --bucket chat new 1 --ordinary")
    assert kv.atomic("devices")["new"] == kv.bucket("chat")["new"] == "1"


@pytest.mark.parametrize("kind", ["bucket", "atomic"])
@pytest.mark.parametrize("ordered", ["", "--ordered ada"])
def test_put_keeps_the_expiry_and_the_mark_for_eviction(kv, run, kind, ordered):
    """A repaired session never ended."""
    bucket = getattr(kv, kind)("sessions", evict=not ordered)
    bucket = bucket.ordered("ada") if ordered else bucket
    bucket.put("s", "old", ttl=1000)
    put = f"put --bucket sessions {ordered} s new"
    run(put)
    assert (bucket["s"], 900 < bucket.read("s").ttl <= 1000) == ("new", True)
    assert bucket.explain("s")["owners"][0]["versions"][0]["evictable"] == (not ordered)
    run(f"{put} --ttl 60")
    assert bucket.read("s").ttl <= 60
    run(f"{put} --no-ttl")
    run(put)
    assert bucket.read("s").ttl is None


def test_put_keeps_the_expiry_of_an_indexed_item(kv, run):
    users = kv.atomic("users")
    users.create_index(dynamokv.Index("city", field="city"))
    users.put("ada", {"city": "Rome"}, ttl=1000)
    run("""put --bucket users ada --json '{"city": "Oslo"}'""")
    assert 900 < users.read("ada").ttl <= 1000
    assert len([*users.query("city", "Oslo")]) == 1


@pytest.mark.parametrize("ttl", [None, 1000])
def test_a_large_entry_is_replaced_and_deleted_with_its_parts(kv, run, monkeypatch, ttl):
    pages, parts = LargeBucket(kv.atomic("pages")), kv.atomic(PARTS_BUCKET)
    pages.put("home", os.urandom(1_200_000), ttl=ttl)
    count, new = len([*parts]), os.urandom(1_200_000)
    monkeypatch.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(new)))
    run("put --bucket pages home - --raw")
    assert (pages.get("home"), len([*parts])) == (new, count)
    assert pages.read("home").ttl == (ttl and pytest.approx(ttl, abs=100))
    for line in ("put --bucket pages home small", "delete --bucket pages home"):
        pages.put("home", new)
        run(line)
        assert not [*parts]
