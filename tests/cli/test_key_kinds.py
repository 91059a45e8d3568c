"""The commands with ordered items and counters."""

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
from dynamokv.cli import inspection
from dynamokv.cli.commands import main
from tests.cli.commands import start
from tests.support import needs
from tests.support.dead_callers import BEFORE, abandon_transfer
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
    assert "--counters" in run("get --bucket views page:home", 3).err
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
    prefix = pasted("use the prefix (.*)", f"{keys} -- {shlex.quote(os.fsdecode(name))}*", 2)
    assert run(f"{keys} -- {prefix}").out.count("\n") == 1


def test_a_plain_bound_among_sort_keys_is_refused_with_the_option(kv, run):
    kv.bucket("days").ordered("ada")[dynamokv.sort_key(10)] = 1
    keys = "keys --bucket days --ordered ada --stop 11"
    assert "--sort-key" in run(keys, 2).err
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
    for options in ("--atomic", "--ordered ada"):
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
    events = kv.atomic("events", indexes=[dynamokv.Index("number", lambda it: it)])
    for name in ("ada", *"bcdefghij"):
        events.ordered(name).batch_put(dict.fromkeys(name, 1)).raise_for_errors()
    found = Internals(kv).run(census(kv, 1, 5, lambda *_: None))
    exact = {it["kind"]: it["keys"] for it in found["buckets"] if not it["estimate"]}
    assert exact == {"atomic ordered": 11, "indexes": 11}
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
