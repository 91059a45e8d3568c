"""Waiting writes of one bucket share a commit, and each behaves as if it had its own."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from types import SimpleNamespace

import pytest

from dynamokv import (
    Indeterminate,
    Index,
    UniqueViolation,
    UsageError,
    ValueTooLarge,
    limits,
)
from dynamokv.api.indexes.shared_commits import SharedCommit, SharedWrite
from dynamokv.api.transactions.commit import Commit
from dynamokv.api.transactions.workspace import Workspace
from dynamokv.protocol.extensions.paxos import updater
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import COMMIT, HOLD, READ, RELEASE, calls_of
from tests.api.atomic.callers import SteppedCaller

EMAIL = Index("email", field="email", unique=True)


class Wire:
    """The atomic calls that a client sends. ``before`` runs an action ahead of one of them."""

    def __init__(self, client):
        self.actions, self._due, self._ask = [], {}, client.session._ask
        client.session._ask = self._watch

    def before(self, action, act):
        self._due[action] = act

    def _watch(self, messages):
        for call in (call for it in messages if hasattr(it, "names") for call in calls_of(it)):
            self.actions.append(call.action)
            self._due.pop(call.action, int)()
        return self._ask(messages)


@pytest.fixture(autouse=True)
def gathering(monkeypatch):
    """The first of several tasks lets the others begin, so that all are in the first commit."""
    monkeypatch.setattr("dynamokv.api.indexes.shared_commits.JOIN_SECONDS", 1e-6)


@pytest.fixture
def client(simulated):
    with simulated.client() as client:
        yield client


@pytest.fixture
def wire(client, users):
    return Wire(client)


@pytest.fixture
def other(simulated, key):
    """The bucket in another process."""
    simulated[0].atomic(key).create_index(EMAIL)
    return simulated[0].atomic(key)


@pytest.fixture
def users(client, other, key):
    client.atomic(key)["n"] = 0  # now the client knows the index
    return client.asyncio.atomic(key)


def user(name):
    return {"email": f"{name}@x"}


def owners_of(bucket, *names):
    return [it.key for name in names for it in bucket.query("email", f"{name}@x")]


def results(*calls):
    async def gather():
        return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(gather())


def test_writes_of_many_keys_make_one_commit(users, other, wire):
    versions = results(*(users.put(it, user(it)) for it in "abcdefgh"))
    assert wire.actions.count(COMMIT) == 1
    assert versions == [other.read(it).version for it in "abcdefgh"]
    assert owners_of(other, *"abcdefgh") == [*"abcdefgh"]


def test_a_batch_makes_one_commit(client, key, other, wire):
    client.atomic(key).batch_put({it: user(it) for it in "abc"})
    assert (wire.actions.count(COMMIT), owners_of(other, *"abc")) == (1, [*"abc"])


def test_each_write_has_its_own_result(users, other):
    other["big"] = "x" * 1_000_000
    found = results(
        users.put("a", user("same")),
        users.put("b", user("same")),
        users.put("c", {"email": []}),
        users.add("n", 5),
        users.incr("big"),
        users.delete("nobody"),
        users.put("d", user("d")),
    )
    assert [*map(type, found)] == [int, UniqueViolation, UsageError, bool, UsageError, bool, int]
    assert (found[3], found[5]) == (False, False)
    assert (sorted(other), owners_of(other, "same", "d")) == (["a", "big", "d", "n"], ["a", "d"])


def test_a_write_that_fails_the_commit_fails_no_other(users, other, monkeypatch):
    other["big"] = "x" * 5000
    monkeypatch.setattr("dynamokv.limits.INTENT_BYTES_MAX", 4000)
    found = results(users.put("a", user("a")), users.put("big", 1), users.put("c", user("c")))
    assert [*map(type, found)] == [int, ValueTooLarge, int]


def test_writes_of_one_key_make_one_commit_in_their_order(users, wire):
    assert results(*(users.incr("n") for _ in range(16))) == [*range(1, 17)]
    assert wire.actions.count(COMMIT) == 1


def test_each_value_of_a_key_has_its_own_version(users, other, monkeypatch):
    first = other.put("a", user("first"))
    seen = []
    prepare = Commit._prepare

    def noting(commit, *arguments):
        is_held = yield from prepare(commit, *arguments)
        space = commit._space
        for name in space.replaced:
            seen.extend(space.version_of(name, it.version) for it in space.states_of(name)[1:])
        return is_held

    monkeypatch.setattr(Commit, "_prepare", noting)
    versions = results(*(users.put("a", user(it)) for it in "xyz"))
    assert first < versions[0] < versions[1] < versions[2] == other.read("a").version
    assert seen == versions
    assert not other.compare_and_set("a", 0, versions[1])
    assert owners_of(other, "first", *"xyz") == ["a"]
    assert other.check_index("email")[1:] == (0, 0, [])


def test_one_of_the_writes_that_name_one_version_succeeds(users, other):
    version = other.read("n").version
    found = results(*(users.compare_and_set("n", it, version) for it in (1, 2, 3)))
    assert ([*map(bool, found)], other["n"]) == ([True, False, False], 1)


@pytest.mark.parametrize("leaves_gap", [False, True])
@pytest.mark.parametrize("is_deleted", [False, True])
def test_versions_rise_while_the_clock_stands_behind_them(monkeypatch, is_deleted, leaves_gap):
    """The versions of a key then differ by little. An owner leaves a gap below the version of a
    hold, but one of the previous release does not."""
    if not leaves_gap:
        monkeypatch.setattr(updater, "limits", SimpleNamespace(**vars(limits)))
        updater.limits.TRANSACTIONS_AT_ONCE = 0
    with Ring(1, partitions=1) as ring:
        bucket = ring[0].atomic("users")
        bucket.create_index(EMAIL)
        ring[0].session.process.state.hybrid.last += 2**32
        versions = [bucket.put("a", 0)]
        if is_deleted:
            del bucket["a"]
        versions += results(*(bucket.asyncio.put("a", it) for it in range(40)))
        assert all(a < b for a, b in pairwise(versions))


def test_a_change_of_the_expiry_keeps_its_place(users, other):
    results(users.incr("n"), users.expire("n", 60), users.incr("n"))
    assert other.read("n").value == 2
    assert 50 < other.read("n").ttl <= 60


def test_no_write_overtakes_a_refused_one_of_its_key(users, other):
    """The refused write tries again alone, when its value has become free."""
    other.batch_put({"a": user("a"), "b": user("wanted")})
    results(users.put("a", user("wanted")), users.put("a", user("last")), users.delete("b"))
    assert other["a"] == user("last")


@pytest.mark.parametrize("blocked", [0, 1])
def test_a_held_key_does_not_hold_up_the_others(simulated, users, other, blocked):
    SteppedCaller(simulated[0], lambda tx: tx[other].batch_put({"x": 1, "y": 1})).before(COMMIT)
    began = simulated.seconds

    async def timed(key):
        await users.put(key, user(key))
        return simulated.seconds - began

    keys = ["a", "b"]
    keys.insert(blocked, "x")
    seconds = results(*map(timed, keys))
    assert seconds.pop(blocked) > 0.9
    assert max(seconds) < 0.5


def test_a_held_key_does_not_hold_up_the_rest_of_a_batch(simulated, users, other, monkeypatch):
    monkeypatch.setattr("dynamokv.limits.TRANSACTIONS_AT_ONCE", 2)
    SteppedCaller(simulated[0], lambda tx: tx[other].batch_put({"x": 1, "y": 1})).before(COMMIT)
    result = users.blocking.batch_put(dict.fromkeys("xabcde", 1), timeout=0.7, partial=True)
    assert ([*result], [*result.errors]) == ([*"abcde"], ["x"])


def test_a_lone_write_that_waits_leaves_the_queue_of_its_bucket(
    simulated, users, other, wire, monkeypatch
):
    monkeypatch.setattr("dynamokv.api.indexes.shared_commits.TURN_SECONDS", 60)
    SteppedCaller(simulated[0], lambda tx: tx[other].batch_put({"x": 1, "y": 1})).before(COMMIT)

    async def write():
        wire.before(RELEASE, (is_waiting := asyncio.Event()).set)
        blocked = asyncio.create_task(users.put("x", 2))
        await is_waiting.wait()
        await users.put("a", 1)
        assert not blocked.done()
        await blocked

    asyncio.run(write())


def test_a_backlog_does_not_begin_more_commits_at_once(users, monkeypatch):
    """Each slow commit let another one begin, and a third of 1,500 puts timed out."""
    monkeypatch.setattr("dynamokv.limits.TRANSACTIONS_AT_ONCE", 4)
    monkeypatch.setattr("dynamokv.api.indexes.shared_commits.TURN_SECONDS", 1e-6)
    lead, running, counts = SharedCommit.lead, [], []

    def counting(commit):
        running.append(commit)
        counts.append(len(running))
        yield from lead(commit)
        running.remove(commit)

    monkeypatch.setattr(SharedCommit, "lead", counting)
    assert {*map(type, results(*(users.put(str(n), n) for n in range(32))))} == {int}
    assert max(counts) <= 2


def test_writes_go_on_after_a_lost_attempt(users, other, wire):
    wire.before(HOLD, lambda: other.incr("n", 100))
    found = results(users.put("a", user("a")), users.incr("n"), users.incr("n"))
    assert (found[1:], owners_of(other, "a")) == ([101, 102], ["a"])


@pytest.mark.parametrize("cancelled", [0, 1], ids=["leader", "follower"])
@pytest.mark.parametrize("step", [READ, HOLD, COMMIT, RELEASE])
def test_a_cancelled_write_fails_no_other(simulated, users, other, wire, step, cancelled):
    async def write():
        calls = [users.incr("x"), users.incr("y"), users.incr("n"), users.incr("n")]
        tasks = [*map(asyncio.create_task, calls)]
        wire.before(step, tasks[cancelled].cancel)
        return await asyncio.gather(*tasks, return_exceptions=True)

    began = simulated.seconds
    found = asyncio.run(write())
    assert type(found.pop(cancelled)) is asyncio.CancelledError
    assert (found, other["n"]) == ([1, 1, 2], 2)
    assert ("xy"[cancelled] in other) == (step in (COMMIT, RELEASE))
    assert simulated.seconds - began < 0.5, "no key was left held"


def test_a_spike_refuses_no_write_that_a_commit_has_taken(users, wire, monkeypatch):
    """The followers tire of the slow leader, and wait for its commit while the spike begins."""
    monkeypatch.setattr("dynamokv.api.indexes.shared_commits.TURN_SECONDS", 1e-6)
    tasks = SimpleNamespace(count=0, admits=lambda: False)
    monkeypatch.setattr("dynamokv.api.plumbing.turns.this_thread", SimpleNamespace(tasks=tasks))
    follow = SharedCommit.follow

    def in_a_spike(commit, write):
        tasks.count = 10**6
        return follow(commit, write)

    monkeypatch.setattr(SharedCommit, "follow", in_a_spike)
    assert results(*(users.incr(it) for it in "abc")) == [1, 1, 1]
    assert tasks.count


def test_an_interrupted_commit_is_unknown_to_the_others(users, monkeypatch):
    may_commit = SharedCommit.may_commit

    def interrupt(commit):
        may_commit(commit)
        raise ZeroDivisionError

    monkeypatch.setattr(SharedCommit, "may_commit", interrupt)
    found = results(users.put("a", 1), users.put("b", 1))
    assert [*map(type, found)] == [ZeroDivisionError, Indeterminate]


def test_the_others_get_their_answers_if_the_leader_is_interrupted_at_the_end(users, monkeypatch):
    def interrupt(write, commit):
        monkeypatch.undo()
        raise ZeroDivisionError

    monkeypatch.setattr(SharedWrite, "give_back", interrupt)
    found = results(*(users.incr("n") for _ in range(3)))
    assert (type(found[0]), found[1:]) == (ZeroDivisionError, [2, 3])


def test_each_write_keeps_its_timeout(simulated, users, other, wire):
    """The ring stands still during a commit, for longer than one of the timeouts."""
    wire.before(COMMIT, lambda: [*map(simulated.pause, simulated.nodes)])

    async def write():
        short = asyncio.create_task(users.put("a", user("a"), timeout=1))
        patient = asyncio.create_task(users.put("b", user("b"), timeout=60))
        with pytest.raises(Indeterminate):
            await short
        simulated.heal()
        return await patient

    assert asyncio.run(write()) == other.read("b").version


def test_an_unknown_outcome_is_reported_to_each_write(simulated, users, other, wire):
    wire.before(COMMIT, lambda: [*map(simulated.pause, simulated.nodes)])
    found = results(users.incr("n", timeout=1), users.incr("n", timeout=1))
    simulated.heal()
    assert [*map(type, found)] == [Indeterminate] * 2
    assert other["n"] in (0, 2)


def test_a_blocked_loop_holds_up_no_thread(client, key, users, other, wire):
    """A task leads a commit, and its loop then waits for a thread that writes the same bucket."""

    async def write():
        wire.before(HOLD, (is_holding := asyncio.Event()).set)
        tasks = asyncio.gather(users.put("a", user("a")), users.put("b", user("b")))
        await is_holding.wait()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(client.atomic(key).put, "c", user("c")).result()
        client.atomic(key).put("d", user("d"))
        await tasks

    asyncio.run(write())
    assert owners_of(other, *"abcd") == [*"abcd"]


@pytest.mark.slow
def test_threads_share_commits(kv, key, monkeypatch):
    users, shared, lead = kv.atomic(key), [], SharedCommit.lead
    monkeypatch.setattr(SharedCommit, "lead", lambda it: shared.append(1) or lead(it))
    users.create_index(EMAIL)

    def write(n):
        users[str(n % 5)] = user(n)
        return users.incr("n")

    with ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(write, range(200))) == [*range(1, 201)]
    assert shared
    assert users.check_index("email") == (6, 0, 0, [])


@pytest.mark.parametrize(
    ("versions", "named"), [([0, 0], 0), ([9, 7], 7), ([0, 7], 1), ([7, 0, 0], 1)]
)
def test_a_commit_with_an_outdated_write_names_an_outdated_catalog(versions, named):
    space = Workspace(None)
    for version in versions:
        space.note_catalog(b"users", version)
    assert space.catalog_versions == {b"users": named}
