"""Each checker passes a history that keeps the promises, and finds each way to break them."""

from __future__ import annotations

import math
from collections import Counter
from dataclasses import replace
from functools import partial
from random import Random

import pytest

import dynamokv
from tests.nemesis import history
from tests.nemesis.caller import outcome_of
from tests.nemesis.clock import gain
from tests.nemesis.history import Call, Outcome, Recorder, Repeats
from tests.nemesis.verdict import CALM, Verdict
from tests.nemesis.workloads import USUAL, WORKLOADS
from tests.nemesis.workloads.locks import TTL_SECONDS
from tests.nemesis.workloads.merging_counters import BASE, DIGITS
from tests.nemesis.workloads.watches import QUIET_POLLS
from tests.simulation import linearizability

REFUSED, UNKNOWN = Outcome.REFUSED, Outcome.UNKNOWN


def call(begin, end, action, argument=None, result=None, process="m1"):
    """``result`` may be the outcome of a call that failed."""
    outcome, result = (result, "error") if isinstance(result, Outcome) else (Outcome.OK, result)
    return Call(process, "counters", "key", action, argument, begin, end, outcome, result)


def found(workload, calls):
    calls = sorted(calls, key=lambda one: one.begin)
    return {finding.text for finding in WORKLOADS[workload].check(calls, Counter())}


def assert_found(workload, calls, expected):
    texts = found(workload, calls)
    assert any(expected in text for text in texts) if expected else not texts, texts


def incr(begin, end, result):
    return call(begin, end, "incr", None, result)


def get(begin, end, result):
    return call(begin, end, "get", None, result)


COUNTERS = {
    "concurrent calls in any order": ([incr(0, 3, 2), incr(1, 2, 1), get(1, 4, 0)], None),
    "unknown call applied late": ([incr(0, 1, UNKNOWN), get(2, 3, 0), incr(4, 5, 2)], None),
    "unknown call never applied": ([incr(0, math.inf, UNKNOWN), incr(2, 3, 1)], None),
    "one number twice": ([incr(0, 2, 1), incr(0, 2, 1)], "the same number"),
    "read misses an increment": ([incr(0, 1, 1), get(2, 3, 0)], "lost"),
    "numbers against real time": ([incr(0, 1, 2), incr(2, 3, 1)], "lost"),
    "read goes back": ([incr(0, 1, UNKNOWN), get(2, 3, 1), get(4, 5, 0)], "lost"),
    "refused call applied": ([incr(0, 1, REFUSED), get(2, 3, 1)], "too high"),
    "applied twice": ([incr(0, 1, UNKNOWN), incr(2, 3, 3)], "too high"),
    "applied before it began": ([get(0, 1, 1), incr(2, 3, UNKNOWN)], "too high"),
}


@pytest.mark.parametrize(("calls", "expected"), COUNTERS.values(), ids=COUNTERS)
def test_counter_history_is_judged(calls, expected):
    assert_found("counters", calls, expected)


def test_counter_that_applies_each_call_at_some_moment_passes():
    for seed in range(200):
        random, calls, value = Random(seed), [], 0
        for moment in range(30):
            begin, end = moment - random.uniform(0, 5), moment + random.uniform(0, 5)
            kind = random.choice(("incr", "get", "refused", "applied", "dropped"))
            value += kind in ("incr", "applied")
            result = {"incr": value, "get": value, "refused": REFUSED}.get(kind, UNKNOWN)
            calls.append((get if kind == "get" else incr)(begin, end, result))
        assert not found("counters", calls), seed


AT_ALL, AT_QUORUM, SLOPPY, AT_ANY, OTHER_AT_QUORUM, NEGATIVE, _ = DIGITS


def merge(begin, end, digit, result=None):
    return call(begin, end, "incr", list(digit), result)


def last_get(*digits):
    return call(8, 9, "last get", None, sum(digit.amount for digit in digits))


EACH_DIGIT = [merge(0, 1, digit) for digit in DIGITS]
MERGING_COUNTERS = {
    "all add up": ([*EACH_DIGIT * 2, last_get(*DIGITS * 2)], None),
    "back during an increment": ([merge(0, 7, AT_ALL), get(1, 2, 1), get(3, 4, 0)], None),
    "begun during the read": ([get(0, 3, 1), merge(1, 2, AT_ALL)], None),
    "in a hint for a while": ([merge(0, 1, SLOPPY), get(2, 3, 0), last_get(SLOPPY)], None),
    "lost with its only disk": ([merge(0, 1, AT_ANY), last_get()], None),
    "unknown call late": ([merge(0, 1, AT_ALL, UNKNOWN), get(2, 3, 0), last_get(AT_ALL)], None),
    "unknown call never": ([merge(0, 1, AT_ALL, UNKNOWN), last_get()], None),
    "failed read": ([merge(0, 1, AT_ALL), get(2, 3, REFUSED)], None),
    "too many to judge": ([*[merge(0, 1, AT_ALL)] * BASE, get(2, 3, BASE)], None),
    "stale read": ([merge(0, 1, AT_ALL), get(2, 3, 0)], "ALL is lost"),
    "quorums that do not meet": ([merge(0, 1, AT_QUORUM), get(2, 3, 0)], "QUORUM is lost"),
    "concurrent one lost": ([*[merge(0, 1, AT_QUORUM)] * 2, last_get(AT_QUORUM)], "lost"),
    "hint lost": ([merge(0, 1, SLOPPY), last_get()], "SLOPPY_QUORUM is lost"),
    "decrement lost": ([merge(0, 1, NEGATIVE), last_get()], "lost"),
    "lost beside an unknown call": (
        [merge(0, 1, AT_QUORUM), merge(0, 1, OTHER_AT_QUORUM, UNKNOWN), last_get(OTHER_AT_QUORUM)],
        "lost",
    ),
    "twice": ([*EACH_DIGIT, last_get(*DIGITS, AT_ANY)], "ANY counts twice"),
    "decrement twice": ([merge(0, 1, NEGATIVE), last_get(NEGATIVE, NEGATIVE)], "twice"),
    "unknown call twice": ([merge(0, 1, AT_ALL, UNKNOWN), get(2, 3, 2)], "twice"),
    "refused call applied": ([merge(0, 1, AT_ALL, REFUSED), get(2, 3, 1)], "not applied"),
    "applied before it began": ([get(0, 1, 1), merge(2, 3, AT_ALL)], "not applied"),
    "beyond all digits": ([get(0, 1, BASE ** len(DIGITS))], "add up"),
}


@pytest.mark.parametrize(("calls", "expected"), MERGING_COUNTERS.values(), ids=MERGING_COUNTERS)
def test_history_of_a_merging_counter_is_judged(calls, expected):
    assert_found("merging counters", calls, expected)


def put_item(begin, end, key, value="new", result=None):
    return call(begin, end, "put", [key, value], result)


def delete_item(begin, end, key, result=None):
    return call(begin, end, "delete", [key], result)


def keys(shown, **options):
    return call(6, 8, "keys", options, list(shown))


def items(**changed):
    shown = dict.fromkeys("abc", "old") | changed
    return call(6, 8, "items", {}, [list(pair) for pair in shown.items()])


THREE_ITEMS = [put_item(0, 1, key, "old") for key in "abc"]
"""What each history of ``RANGES`` begins with."""
RANGES = {
    "whole": ([keys("abc"), items(), keys("cba", reverse=True)], None),
    "bounds": ([keys("b", start="b", stop="c"), keys("b", prefix="b")], None),
    "pages": ([keys("ab", limit=2), keys("c", limit=2, after="b")], None),
    "reverse pages": (
        [keys("cb", limit=2, reverse=True), keys("a", after="b", reverse=True)],
        None,
    ),
    "deleted": ([delete_item(2, 3, "b"), keys("ac", limit=2)], None),
    "deleted during the range": ([delete_item(7, 9, "b"), keys("ac"), keys("abc")], None),
    "put during the range": ([put_item(5, 7, "d"), items(), items(d="new")], None),
    "put beside a delete": ([delete_item(0.5, 2, "b"), keys("ac"), keys("abc")], None),
    "unknown delete late or never": (
        [delete_item(2, 3, "b", UNKNOWN), put_item(4, 5, "b"), keys("ac"), keys("abc")],
        None,
    ),
    "failed range": ([call(6, 8, "keys", {}, REFUSED)], None),
    "unsorted": ([keys("acb")], "order"),
    "not reversed": ([keys("abc", reverse=True)], "order"),
    "key twice": ([keys("abbc")], "order"),
    "below the start": ([keys("abc", start="b")], "bounds"),
    "at the stop": ([keys("abc", stop="c")], "bounds"),
    "cursor again": ([keys("bc", after="b")], "bounds"),
    "other prefix": ([keys("bc", prefix="b")], "bounds"),
    "over the limit": ([keys("abc", limit=2)], "limit"),
    "empty": ([keys("")], "skips"),
    "gap in a full page": ([keys("ac", limit=2)], "skips"),
    "reverse page begins late": ([keys("ba", limit=2, reverse=True)], "skips"),
    "short page after a delete": ([delete_item(2, 3, "b"), keys("a", limit=2)], "skips"),
    "missing while overwritten": ([put_item(5, 9, "b"), keys("ac")], "skips"),
    "second put lost": ([delete_item(2, 3, "b"), put_item(4, 5, "b"), keys("ac")], "skips"),
    "refused delete applied": ([delete_item(2, 3, "b", REFUSED), keys("ac")], "skips"),
    "deleted key is back": ([delete_item(2, 3, "b"), keys("abc")], "is back"),
    "stale value": ([put_item(2, 3, "b"), items()], "is back"),
    "invented key": ([keys("abcd")], "no call had put"),
    "value of another item": ([put_item(2, 3, "a"), items(a="new", b="new")], "no call had put"),
    "value of the future": ([items(b="new"), put_item(9, 10, "b")], "no call had put"),
    "refused put applied": ([put_item(2, 3, "b", result=REFUSED), items(b="new")], "refused"),
}


@pytest.mark.parametrize(("calls", "expected"), RANGES.values(), ids=RANGES)
def test_range_history_is_judged(calls, expected):
    assert_found("ranges", [*THREE_ITEMS, *calls], expected)


def test_range_counts_only_the_items_whose_state_was_certain():
    calls = [*THREE_ITEMS, delete_item(2, 3, "a"), delete_item(5, 9, "b"), keys("bc")]
    counts = Counter()
    assert not list(WORKLOADS["ranges"].check(calls, counts))
    assert counts["items that had to be shown"] == counts["items that had to be gone"] == 1


def test_ranges_and_both_kinds_of_counters_run_by_default():
    assert {"ranges", "counters", "merging counters"} <= set(USUAL)


def put(begin, end, value, result=1):
    return call(begin, end, "put", value, result)


def read(begin, end, value):
    return call(begin, end, "read", None, [value, 1])


def swap(begin, end, old, new, result):
    return call(begin, end, "swap", [old, new], result)


A = put(0, 1, "a")
REGISTERS = {
    "one swap wins": ([A, swap(2, 4, "a", "b", False), swap(2, 4, "a", "c", True)], None),
    "unknown put read late": ([A, put(2, 3, "b", UNKNOWN), read(4, 5, "a"), read(6, 7, "b")], None),
    "unknown put beats a swap": ([A, put(2, 3, "b", UNKNOWN), swap(4, 5, "a", "c", False)], None),
    "deleted": ([A, call(2, 3, "delete", None, True), swap(4, 5, None, "b", True)], None),
    "two swaps win": ([A, swap(2, 4, "a", "b", True), swap(2, 4, "a", "c", True)], "same version"),
    "stale read": ([A, put(2, 3, "b"), read(4, 5, "a")], "no order"),
    "read goes back": ([A, put(2, 9, "b"), read(3, 4, "b"), read(5, 6, "a")], "no order"),
    "swap loses without cause": ([A, swap(2, 3, "a", "b", False)], "no order"),
    "deleted value is back": ([A, call(2, 3, "delete", None, True), read(4, 5, "a")], "no order"),
    "refused put read": ([put(0, 1, "a", REFUSED), read(2, 3, "a")], "not to be applied"),
    "lost swap read": ([A, swap(2, 3, "a", "b", False), read(4, 5, "b")], "not to be applied"),
    "invented value": ([A, read(2, 3, "z")], "no call wrote"),
}


@pytest.mark.parametrize(("calls", "expected"), REGISTERS.values(), ids=REGISTERS)
def test_register_history_is_judged(calls, expected):
    assert_found("registers", calls, expected)


@pytest.mark.parametrize("name", ["stale read", "read goes back"])
def test_old_value_is_found_among_too_many_orders_to_try(name, monkeypatch):
    monkeypatch.setattr(linearizability, "STATES_MAX", 0)
    assert_found("hot registers", REGISTERS[name][0], "older value")
    assert_found("hot registers", [A, read(2, 3, None)], "older value")


def test_register_that_applies_each_call_at_some_moment_passes():
    for seed in range(50):
        random, calls, value = Random(seed), [], None
        for moment in range(30):
            begin, end = moment - random.uniform(0, 2), moment + random.uniform(0, 2)
            kind = random.choice(("read", "read", "read", "put", "unknown", "swap", "delete"))
            if kind == "read":
                calls.append(read(begin, end, value))
            elif kind == "delete":
                calls.append(call(begin, end, "delete", None, value is not None))
                value = None
            else:
                old, value, result = value, str(moment), UNKNOWN if kind == "unknown" else True
                write = (
                    partial(swap, old=old, new=value)
                    if kind == "swap"
                    else partial(put, value=value)
                )
                calls.append(write(begin, end, result=result))
        assert not found("hot registers", calls), seed


def write(begin, end, value, result=None):
    return call(begin, end, "write", value, result)


def shows(begin, end, *values):
    return call(begin, end, "read", None, list(values))


W = write(0, 1, "a")
QUORUM_KEYS = {
    "siblings": ([W, write(0.5, 2, "b"), shows(3, 4, "a", "b"), shows(5, 6, "a")], None),
    "back during a write": ([W, write(2, 9, "b"), shows(3, 4, "b"), shows(5, 6, "a")], None),
    "unknown write late": ([write(0, 1, "a", UNKNOWN), write(2, 3, "b"), shows(4, 5, "a")], None),
    "nothing left": ([W, shows(2, 3)], "lost"),
    "stale read": ([W, write(2, 3, "b"), shows(4, 5, "a")], "lost"),
    "replaced value": ([W, write(2, 3, "b"), shows(4, 5, "a", "b")], "is back"),
    "refused write read": ([write(0, 1, "a", REFUSED), shows(2, 3, "a")], "not to be applied"),
    "invented value": ([W, shows(2, 3, "a", "z")], "no call had written"),
    "value of the future": ([shows(0, 1, "a"), write(2, 3, "a")], "no call had written"),
}
QUORUM_SETS = {
    "all there": ([W, write(2, 3, "b"), write(2, 3, "c", UNKNOWN), shows(4, 5, "a", "b")], None),
    "concurrent write missing": ([W, write(0, 1, "b"), shows(2, 3, "b")], "lost"),
}


@pytest.mark.parametrize(("calls", "expected"), QUORUM_KEYS.values(), ids=QUORUM_KEYS)
def test_quorum_key_history_is_judged(calls, expected):
    assert_found("quorum keys", calls, expected)


@pytest.mark.parametrize(("calls", "expected"), QUORUM_SETS.values(), ids=QUORUM_SETS)
def test_quorum_set_history_is_judged(calls, expected):
    assert_found("quorum sets", calls, expected)


def holder(name, got, token, held=(), not_held=(), on_lost=None, asked=None):
    """The calls of a holder, from the moments of its looks."""
    calls = [call(got - 0.1 if asked is None else asked, got, "acquire", name, token, name)]
    calls += [call(moment, moment, "held", name, True, name) for moment in held]
    calls += [call(moment, moment, "held", name, False, name) for moment in not_held]
    return calls + ([call(on_lost, on_lost, "on_lost", name, None, name)] if on_lost else [])


NEXT = holder("b", 5, 20, held=[5.1, 6])
LOCKS = {
    "one after the other": (holder("a", 1, 10, held=[2, 4]), None),
    "told in time": (holder("a", 1, 10, held=[2], not_held=[4.5], on_lost=4.4), None),
    "paused": (holder("a", 1, 10, held=[2], not_held=[9], on_lost=9.1), None),
    "paused in acquire": (holder("a", 9, 10, not_held=[9.1], asked=1), None),
    "not acquired": (holder("a", 5.5, None), None),
    "two holders": (holder("a", 1, 10, held=[2, 5.5]), "two holders"),
    "token falls": (holder("a", 1, 30, held=[2]), "did not grow"),
    "token repeats": (holder("a", 1, 20, held=[2]), "did not grow"),
    "token falls for a waiter": (holder("a", 7, 10, held=[7.1], asked=4), "did not grow"),
    "token falls unseen": (holder("a", 7, 10), "did not grow"),
    "told late": (holder("a", 1, 10, held=[2], not_held=[6, 7, 8], on_lost=9), "on_lost was not"),
    "never told": (holder("a", 1, 10, held=[2], not_held=[6, 7, 8]), "on_lost was not"),
    "held after on_lost": (holder("a", 1, 10, held=[2, 4], on_lost=3), "True after on_lost"),
}


@pytest.mark.parametrize(("calls", "expected"), LOCKS.values(), ids=LOCKS)
def test_lock_history_is_judged(calls, expected):
    assert_found("locks", calls + NEXT, expected)


def delete(begin, end, result=None):
    return call(begin, end, "delete", None, result)


def state(moment, *values, version=0, action="watch", **clock):
    result = {"values": list(values), "version": version, "clock": clock}
    return call(moment, moment + 0.5, action, "w", result)


def quiet(moment, count, result=None, action="watch"):
    """Looks that found no change, or failed."""
    return [call(moment + it, moment + it + 1, action, "w", result) for it in range(count)]


B = put(2, 3, "b")
ALMOST = QUIET_POLLS - 1
WATCHES = {
    "skips a state": ([state(-1), A, B, state(4, "b")], None),
    "late state": ([state(-1), A, B, state(4, "a"), state(5, "b")], None),
    "siblings": ([A, put(0, 1, "b"), state(2, "a", "b"), *quiet(3, 20)], None),
    "put made again": (
        [A, put(0, 1, "b"), state(2, "a", x=1), state(3, "b", x=2), state(4, "a", x=3)],
        None,
    ),
    "deleted": ([A, state(1, "a"), delete(2, 3), state(4), *quiet(5, 20)], None),
    "unknown put late": ([put(0, 1, "a", UNKNOWN), B, state(4, "b"), state(5, "a")], None),
    "unknown put never": ([A, state(1, "a"), put(2, 3, "b", UNKNOWN), *quiet(4, 20)], None),
    "behind briefly": ([A, state(1, "a"), B, *quiet(4, ALMOST), state(30, "b")], None),
    "behind with errors": (
        [A, state(1, "a"), B, *quiet(4, ALMOST), *quiet(20, 20, REFUSED), *quiet(50, 1)],
        None,
    ),
    "written and deleted unseen": ([state(-1), A, delete(2, 3), *quiet(4, 20)], None),
    "invented value": ([state(0, "z")], "no call had written"),
    "value of the future": ([state(0, "b"), B], "no call had written"),
    "refused put": ([put(0, 1, "a", REFUSED), state(2, "a")], "not to be applied"),
    "back to a skipped state": ([state(-1), A, B, state(4, "b"), state(5, "a")], "went back"),
    "back to a concurrent one": (
        [A, put(0, 1, "b"), state(2, "a", x=1, y=1), state(3, "b", y=1)],
        "went back",
    ),
    "missing without a delete": ([A, state(2, "a"), state(3)], "went back"),
    "back to an old delete": ([delete(0, 1), B, state(4, "b"), state(5)], "went back"),
    "silent after a put": ([A, state(1, "a"), B, *quiet(4, QUIET_POLLS)], "says nothing"),
    "silent after a delete": ([A, state(1, "a"), delete(2, 3), *quiet(4, 20)], "says nothing"),
    "old first state": ([A, B, state(4, "a")], "old state"),
    "no first state": (quiet(0, 1), "present state"),
    "wait misses a put": (
        [A, state(1, "a", action="wait"), B, *quiet(4, 1, action="wait")],
        "old state",
    ),
}
ATOMIC_WATCHES = {
    "versions grow": ([A, state(1, "a", version=1), B, state(4, "b", version=2)], None),
    "version falls": ([A, state(1, "a", version=2), B, state(4, "b", version=1)], "went back"),
    "state repeats": ([A, state(1, "a", version=1), state(2, "a", version=1)], "went back"),
}


@pytest.mark.parametrize(("calls", "expected"), WATCHES.values(), ids=WATCHES)
def test_watch_history_is_judged(calls, expected):
    assert_found("watches", calls, expected)


@pytest.mark.parametrize(("calls", "expected"), ATOMIC_WATCHES.values(), ids=ATOMIC_WATCHES)
def test_atomic_watch_history_is_judged(calls, expected):
    assert_found("atomic watches", calls, expected)


def copy(moment, *values, process="m2", hit=True):
    return call(moment, moment + 0.01, "get", None, {"values": list(values), "hit": hit}, process)


COPIES = {
    "stale within the bound": ([A, B, copy(3.4, "a"), copy(3.6, "b")], None),
    "missing within the bound": ([A, copy(1.4)], None),
    "own write under way": ([A, B, copy(2.9, "a", process="m1")], None),
    "unknown write": ([A, put(2, 3, "b", UNKNOWN), copy(9, "a", process="m1")], None),
    "back during a write": ([A, B, copy(2.5, "b"), copy(2.6, "a"), copy(3.1, "a")], None),
    "back in a concurrent get": ([A, B, copy(3.1, "b"), copy(3.105, "a")], None),
    "back in another process": ([A, B, copy(3.1, "b"), copy(3.2, "a", process="m3")], None),
    "back after a write": ([A, B, copy(3.1, "b"), copy(3.2, "a")], "goes back"),
    "too stale": ([A, B, copy(3.6, "a")], "older than max_stale"),
    "missing for too long": ([A, copy(1.6)], "older than max_stale"),
    "deleted long ago": ([A, delete(2, 3), copy(3.6, "a")], "older than max_stale"),
    "own put missed": ([A, B, copy(3.1, "a", process="m1")], "write of its process"),
    "own delete missed": ([A, delete(2, 3), copy(3.1, "a", process="m1")], "write of its process"),
    "invented value": ([A, copy(2, "z")], "no call had written"),
}


@pytest.mark.parametrize(("calls", "expected"), COPIES.values(), ids=COPIES)
def test_history_of_local_copies_is_judged(calls, expected):
    assert_found("local copies", calls, expected)


def test_run_without_a_hit_of_a_local_copy_fails():
    verdict = Verdict(Counter(), [])
    calls = [replace(one, workload="local copies") for one in (A, copy(2, "a", hit=False))]
    verdict.judge(calls, [WORKLOADS["local copies"]], seconds=0.05)
    assert verdict.problems == ["too little happened: local copies counted 0 hits, and needs 1"]


def publish(begin, value, result=None, process="m1"):
    return call(begin, begin + 1, "publish", value, result, process)


def arrive(*values, begin=30):
    """A subscriber from the moment 0 on. A value with an exclamation mark has ``missed`` set."""
    results = ({"value": value.rstrip("!"), "missed": "!" in value} for value in values)
    gets = (call(begin + it, begin + it, "get", "s", one) for it, one in enumerate(results))
    return [call(-1, 0, "subscribe", "s"), *gets]


ABC = [publish(1, "a"), publish(3, "b"), publish(5, "c")]
CHANNELS = {
    "all in order": ([*ABC, *arrive("a", "b", "c")], None),
    "lost with a mark": ([*ABC, *arrive("a", "c!")], None),
    "the last is on its way": ([*ABC, *arrive("a", "b")], None),
    "from before the subscription": ([publish(-0.5, "z"), *ABC, *arrive("a")], None),
    "unknown one lost": ([publish(1, "a", UNKNOWN), publish(3, "b"), *arrive("b")], None),
    "concurrent calls": ([publish(1, "a"), publish(1.5, "b"), *arrive("b", "a")], None),
    "two publishers": ([publish(1, "a"), publish(3, "b", process="m2"), *arrive("b", "a")], None),
    "twice": ([*ABC, *arrive("a", "a!")], "twice"),
    "out of order": ([*ABC, *arrive("b!", "a")], "out of order"),
    "lost without a mark": ([*ABC, *arrive("a", "c")], "none has missed"),
    "mark too late": ([*ABC, *arrive("b", "c!")], "none has missed"),
    "mark too early": ([*ABC, *arrive("a!", begin=2), *arrive("c")[1:]], "none has missed"),
    "a publisher's last one lost": (
        [publish(1, "a"), publish(20, "b", process="m2"), *arrive("b")],
        "none has missed",
    ),
    "refused one arrives": ([publish(1, "a", REFUSED), *arrive("a")], "not to be sent"),
    "invented message": (arrive("z"), "no call had published"),
}


@pytest.mark.parametrize(("calls", "expected"), CHANNELS.values(), ids=CHANNELS)
def test_channel_history_is_judged(calls, expected):
    assert_found("channels", calls, expected)


def add(begin, item, result=None):
    return call(begin, begin + 1, "add", item, result)


def discard(begin, item, result=None):
    return call(begin, begin + 1, "discard", item, result)


SETS = {
    "added and discarded": ([add(0, "a"), add(0, "b"), discard(2, "a"), get(4, 5, ["b"])], None),
    "added again": ([add(0, "a"), discard(2, "a"), add(4, "a"), get(6, 7, ["a"])], None),
    "add overlaps a discard": ([add(0, "a"), discard(0.5, "a"), get(2, 3, ["a"])], None),
    "unknown discard late": ([discard(0, "a", UNKNOWN), add(2, "a"), get(4, 5, [])], None),
    "unknown add late": ([add(0, "a", UNKNOWN), discard(2, "a"), get(4, 5, ["a"])], None),
    "concurrent add lost": ([add(0, "a"), add(0, "b"), get(2, 3, ["b"])], "lost"),
    "second add lost": ([add(0, "a"), discard(2, "a"), add(4, "a"), get(6, 7, [])], "lost"),
    "refused discard applied": ([add(0, "a"), discard(2, "a", REFUSED), get(4, 5, [])], "lost"),
    "discarded item returns": ([add(0, "a"), discard(2, "a"), get(4, 5, ["a"])], "is back"),
    "refused add applied": ([add(0, "a", REFUSED), get(2, 3, ["a"])], "no call had added"),
}


@pytest.mark.parametrize(("calls", "expected"), SETS.values(), ids=SETS)
def test_set_history_is_judged(calls, expected):
    assert_found("sets", calls, expected)


def stored(begin, end, value, outcome=None):
    return call(begin, end, "write", value, outcome)


def looked(begin, end, *values):
    return call(begin, end, "read", None, list(values))


OLD, NEW = stored(0, 1, "a"), stored(2, 3, "b")
CACHED = {
    # The history, and the finding for an ordinary key and for an atomic one.
    "evicted, and written again": ([OLD, looked(1.2, 1.4), NEW, looked(4, 5, "b")], None, None),
    "miss before the write applies": (
        [stored(0, 3, "a"), looked(1, 2), looked(4, 5, "a")],
        None,
        None,
    ),
    "miss beside a hit": ([OLD, looked(2, 4), looked(3, 5, "a")], None, None),
    "unknown write applied after a miss": (
        [stored(0, 1, "a", UNKNOWN), NEW, looked(4, 5), looked(6, 7, "a")],
        None,
        None,
    ),
    "eviction uncovers an older value": ([OLD, NEW, looked(4, 5, "a")], "replaced", "replaced"),
    "back after a miss": ([OLD, looked(2, 3), looked(4, 5, "a")], None, "evicted"),
    "unknown write back after a miss": (
        [stored(0, 1, "a", UNKNOWN), looked(2, 3, "a"), looked(4, 5), looked(6, 7, "a")],
        None,
        "evicted",
    ),
    "back after a newer value was read": (
        [OLD, stored(2, 3, "b", UNKNOWN), looked(4, 5, "b"), looked(6, 7, "a")],
        None,
        "replaced",
    ),
    "refused write": ([stored(0, 1, "a", REFUSED), looked(2, 3, "a")], "not to be", "not to be"),
    "invented": ([looked(0, 1, "a")], "no call", "no call"),
}


@pytest.mark.parametrize(("calls", "ordinary", "atomic"), CACHED.values(), ids=CACHED)
def test_cache_history_is_judged(calls, ordinary, atomic):
    assert_found("cache", calls, ordinary)
    assert_found("atomic cache", calls, atomic)


def test_only_a_miss_after_a_write_counts_as_a_sign_of_eviction():
    counts = Counter()
    assert not list(WORKLOADS["cache"].check([looked(0, 1), NEW, looked(4, 5)], counts))
    assert counts["misses after a write"] == 1


def verdict_on(calls, seconds):
    verdict = Verdict(Counter(kill=1), [])
    verdict.judge(calls, [WORKLOADS["counters"]], seconds)
    return verdict


def test_run_in_which_too_little_happened_fails():
    calls = [incr(0, 1, 1), get(2, 3, 1)]
    assert verdict_on(calls, seconds=0.05).passed
    verdict = verdict_on(calls, seconds=60)
    assert not verdict.passed
    assert "too little happened: counters counted 1 increments" in verdict.summary()


def test_finding_fails_the_run_and_is_shown_with_its_calls():
    verdict = verdict_on([incr(0, 1, 1), get(2, 3, 0), incr(4, 5, REFUSED)], seconds=0.05)
    assert not verdict.passed
    assert "counters, key key: an increment is lost\n    0.0000 to 1.0000 m1" in verdict.summary()
    assert "4.0000 to 5.0000 m1: incr() refused" in verdict.details()


def test_error_that_no_correct_call_raises_is_a_finding():
    calls = [incr(0, 1, 1), get(2, 3, 1), incr(4, 5, outcome_of(KeyError()))]
    assert "must not raise" in verdict_on(calls, seconds=0.05).summary()


def test_errors_mean_what_the_documentation_says():
    assert outcome_of(dynamokv.Unavailable(2, 1)) is REFUSED
    assert outcome_of(dynamokv.DiskFull()) is REFUSED
    assert outcome_of(dynamokv.Indeterminate(2, 1)) is UNKNOWN
    assert outcome_of(dynamokv.ClosedError()) is UNKNOWN


def test_call_of_a_killed_process_has_an_unknown_outcome(tmp_path):
    recorder = Recorder(tmp_path, "m1.1", origin=0.0)
    answered, under_way = (recorder.begin("counters", "key", "incr", None) for _ in range(2))
    recorder.end(answered, Outcome.OK, 1)
    recorder.close()
    with (tmp_path / "m1.1.history").open("a") as file:
        file.write(f'["end", {under_way}, 12.')

    first, second = history.load(tmp_path)
    assert (first.process, first.outcome, first.result) == ("m1.1", Outcome.OK, 1)
    assert (second.outcome, second.end) == (UNKNOWN, math.inf)


def test_first_and_last_of_equal_answers_are_recorded(tmp_path):
    recorder = Recorder(tmp_path, "m1.1", origin=0.0)
    repeats = Repeats(recorder)
    for number, value in enumerate("aaaabccc"):
        repeats.end(repeats.begin("hot keys", "key", "read", number), Outcome.OK, value)
    repeats.close()
    recorder.close()
    kept = [(one.argument, one.result) for one in history.load(tmp_path)]
    assert kept == [(0, "a"), (3, "a"), (4, "b"), (5, "c"), (7, "c")]


def test_clock_rates_differ_for_a_lease_and_agree_for_a_lock():
    def measured(seconds, phase):
        return seconds + gain(100.2 + seconds, phase) - gain(100.2, phase)

    assert measured(0.6, phase=0) / measured(0.6, phase=0.5) == pytest.approx(1.1)
    assert measured(TTL_SECONDS, phase=0) == pytest.approx(measured(TTL_SECONDS, phase=0.5))


@pytest.mark.parametrize(("local", "other", "passes"), [(5, 5, True), (4, 6, False), (0, 0, False)])
def test_a_run_needs_local_reads_of_its_clients(local, other, passes):
    verdict, of_clients = Verdict(Counter(), []), Counter(local=local, other=other)
    verdict.judge_reads({(CALM, "members"): Counter(other=9), (CALM, "clients"): of_clients}, 0.5)
    assert verdict.passed == passes
    assert f"{local} of the clients' {local + other} reads were local" in verdict.summary()
