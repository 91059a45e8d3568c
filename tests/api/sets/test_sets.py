"""``kv.sets``: the calls, merging across a network partition, expiry, limits and mistakes."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from pathlib import Path
from random import Random

import pytest

import dynamokv
from dynamokv.api.plumbing.turns import Turn
from dynamokv.api.serializers.values import CBOR, decode_value
from dynamokv.api.sets import stored
from dynamokv.api.sets.calls import SET_BYTES_MAX, items_of
from dynamokv.api.sets.changes import POLL_SECONDS, SetChange
from dynamokv.causality.add_wins_set import RECENT_ADDS_MAX
from dynamokv.causality.vector_clock import Dot, Version
from dynamokv.testing.ring import Ring
from dynamokv.wire.messages import Failed, PutDone, PutError
from tests.api.shared_workers import runner, sharing
from tests.api.simulated_stores import FACES, Face, face_of
from tests.support.handles import scope_of, session_of


@pytest.fixture(scope="module")
def shared():
    with Ring(3, tombstone_grace=10) as ring:
        yield ring


@pytest.fixture
def simulated(shared):
    yield shared
    shared.heal()


@pytest.fixture
def carts(simulated):
    return simulated[0].sets("carts")


def sides_of(ring, **options):
    """The same bucket on each of three members that cannot reach each other."""
    ring.advance(1)
    ring.partition(*[[node] for node in ring])
    return [node.sets("carts", consistency="ONE", **options) for node in ring]


def merged(ring, key):
    ring.heal()
    return ring[0].sets("carts").get(key, consistency="ALL")


@pytest.mark.parametrize("face", FACES)
def test_items_are_added_discarded_and_deleted(simulated, face, key):
    carts = Face(face_of(simulated, face).sets("carts"))
    carts.discard(key, "tea")
    carts.add(key)
    assert carts.get(key) == set()
    carts.add(key, "tea", 2, ("milk", date(2026, 1, 1)), b"\xff", None)
    carts.add(key, "tea")
    carts.discard(key, 2, None, "absent")
    assert carts.get(key) == {"tea", ("milk", date(2026, 1, 1)), b"\xff"}
    carts.delete(key)
    assert carts.get(key) == set()
    carts.add(key, "bread")
    assert carts.get(key) == {"bread"}


def test_changes_on_all_sides_merge_and_an_add_wins(simulated, carts, key):
    carts.add(key, "tea", "milk", "bread")
    a, b, c = sides_of(simulated)
    a.discard(key, "tea", "milk")
    b.add(key, "milk")
    c.add(key, "eggs")
    assert merged(simulated, key) == {"milk", "bread", "eggs"}
    carts.discard(key, "milk", consistency="ALL")
    assert merged(simulated, key) == {"bread", "eggs"}


def test_a_delete_removes_what_it_saw_however_long_the_partition(simulated, carts, key):
    carts.add(key, "tea")
    a, b, _ = sides_of(simulated)
    a.delete(key)
    simulated.advance(30)
    b.add(key, "eggs")
    assert merged(simulated, key) == {"eggs"}


def test_a_repeated_discard_reaches_its_quorum(simulated, carts, key):
    carts.add(key, "tea")
    sides_of(simulated)[0].discard(key, "tea")
    simulated.heal()
    before = simulated[0].bucket("carts").read(key, consistency="ALL").context
    carts.discard(key, "tea")
    assert simulated[0].bucket("carts").read(key).context != before


def test_an_emptied_set_is_collected(key):
    with Ring(1, tombstone_grace=1) as ring:
        carts, rows = ring[0].sets("carts"), ring[0].bucket("carts")
        absent = rows.read(key).context
        carts.add(key, "tea")
        carts.discard(key, "tea")
        assert rows.read(key).context != absent
        ring.advance(120)
        assert rows.read(key).context == absent


@pytest.mark.slow
def test_listings_show_the_sets_that_have_items(simulated, carts):
    for key in ("list-full", "list-deleted", "list-emptied", "list-half"):
        carts.add(key, 1, 2)
    carts.delete("list-deleted")
    a, b, _ = sides_of(simulated)
    a.discard("list-emptied", 1)
    b.discard("list-emptied", 2)
    a.add("list-half", 3)
    b.delete("list-half")
    simulated.heal()
    simulated.advance(60)
    assert dict(carts.items("list-")) == {"list-full": {1, 2}, "list-half": {3}}
    first, second = carts.keys("list-")
    assert [*carts.keys("list-", after=first)] == [second]


def test_a_ttl_is_kept_or_renewed(simulated, carts):
    renewing = simulated[0].sets("carts", ttl=10)
    carts.add("kept", 1, ttl=10)
    renewing.add("renewed", 1)
    simulated.advance(6)
    carts.add("kept", 2)
    renewing.add("renewed", 2)
    simulated.advance(6)
    assert (carts.get("kept"), carts.get("renewed")) == (set(), {1, 2})
    carts.add("kept", 3)
    simulated.advance(12)
    assert (carts.get("kept"), carts.get("renewed")) == ({3}, set())


def test_equal_items_are_one_item(simulated, carts, key):
    carts.add(key, 1, 1.0)
    carts.add(key, True)
    assert repr(carts.get(key)) == "{1}"
    a, b, _ = sides_of(simulated)
    a.add(key, 0)
    b.add(key, False)
    assert merged(simulated, key) == {0, 1}
    carts.discard(key, 0.0, True, consistency="ALL")
    assert carts.get(key) == set()


@pytest.mark.parametrize(
    ("item", "error", "words"),
    [
        (["tea"], dynamokv.UsageError, "must be hashable"),
        (iter(["tea"]), dynamokv.UsageError, "pass several items"),
        (float("nan"), dynamokv.SerializationError, "not read back"),
        (frozenset("a"), dynamokv.SerializationError, "not read back"),
        (object(), dynamokv.SerializationError, "cannot be stored"),
    ],
)
def test_a_bad_item_adds_and_removes_nothing(carts, key, item, error, words):
    carts.add(key, "tea")
    with pytest.raises(error, match=words):
        carts.add(key, "good", item)
    with pytest.raises(error, match=words):
        carts.discard(key, "tea", item)
    assert carts.get(key) == {"tea"}


class Salted:
    """JSON that is never encoded the same way twice, and not legible, as with encryption."""

    def dumps(self, value):
        return os.urandom(4) + json.dumps(value).encode()[::-1]

    def loads(self, data):
        return json.loads(data[4:][::-1])


def test_items_go_through_the_serializer(simulated, key):
    client = simulated.client(serializer=Salted())
    carts = client.sets("carts")
    carts.add(key, "tea", "milk")
    carts.add(key, "tea")
    carts.discard(key, "tea")
    assert carts.get(key) == {"milk"}
    with pytest.raises(dynamokv.SerializationError, match="not read back"):
        carts.add(key, ("a", "tuple"))
    with pytest.raises(dynamokv.SerializationError, match="another serializer"):
        simulated[0].sets("carts").add(key, "eggs")
    with pytest.raises(dynamokv.SerializationError, match="holds a set"):
        client.bucket("carts").get(key)


def test_ordinary_reads_refuse_a_set(simulated, carts, key):
    carts.add(key, "tea")
    rows = simulated[0].bucket("carts")
    for read in (
        rows.get,
        rows.read,
        lambda k: rows.update(k, list, resolver="latest"),
        lambda k: rows.wait(k, None),
    ):
        with pytest.raises(dynamokv.SerializationError, match=r"holds a set.*kv\.sets"):
            read(key)
    assert carts.get(key) == {"tea"}


def test_sets_refuse_an_ordinary_value(simulated, carts, key):
    rows = simulated[0].bucket("carts")
    rows.put(key, {"tea"})
    for call in (carts.get, carts.delete, lambda k: carts.add(k, 1), lambda k: carts.discard(k, 1)):
        with pytest.raises(dynamokv.SerializationError, match="holds an ordinary value"):
            call(key)
    assert rows.get(key) == {"tea"}
    rows.delete(key)
    carts.add(key, "eggs")
    assert carts.get(key) == {"eggs"}


@pytest.mark.slow
def test_full_sets_refuse_adds_and_still_shrink(simulated, carts, key):
    large = [letter * (SET_BYTES_MAX - 1000) for letter in "abc"]
    for side, item in zip(sides_of(simulated), large, strict=True):
        side.add(key, item, item[0])
    assert merged(simulated, key) == {*large, *"abc"}
    with pytest.raises(dynamokv.ValueTooLarge, match="discard more items"):
        carts.discard(key, "a", consistency="ALL")
    carts.discard(key, large[0], consistency="ALL")
    carts.discard(key, "a")
    with pytest.raises(dynamokv.ValueTooLarge, match="discard some items"):
        carts.add(key, "d")
    assert carts.get(key) == {*large[1:], *"bc"}
    carts.delete(key)


def test_an_add_without_a_majority_writes_nothing(simulated, carts, key):
    sides_of(simulated)
    with pytest.raises(dynamokv.QuorumError):
        carts.add(key, "tea", timeout=0.5)
    assert merged(simulated, key) == set()


def test_no_change_outlasts_the_memory_of_a_delete(simulated, carts, key):
    """Its write would bring back the items that it had read."""
    with pytest.raises(dynamokv.UsageError, match="at most 60 s"):
        carts.add(key, "tea", timeout=61)
    carts.add(key, "milk", timeout=60)
    patient = simulated[0].sets("carts", timeout=600)
    change = SetChange(scope_of(patient), key, ["eggs"], (), None, None, None)
    assert next(change.run()).budget_ms == 60_000
    patient.add(key, "eggs")
    assert patient.get(key, timeout=600) == {"milk", "eggs"}


@pytest.mark.slow
def test_more_writers_than_the_sibling_cap_lose_nothing(key):
    with Ring(3, sibling_cap=2) as ring:
        clients = [ring.client().asynchronous.sets("carts") for _ in range(8)]
        adds = [clients[number % 8].add(key, number) for number in range(32)]
        assert {*together(*adds)} == {None}
        assert ring[0].sets("carts").get(key) == set(range(32))
        assert "sibling_cap_refused" in str([node.metrics() for node in ring])


@pytest.fixture
def patient(monkeypatch, never_behind):
    """No caller loses its turn, however busy the machine is."""
    monkeypatch.setattr("dynamokv.api.sets.changes.TURN_SECONDS", 60)


def test_fifty_threads_add_to_one_key(node, client, key, patient):
    def add(number):
        for item in range(number, 150, 50):
            (node if number % 2 else client).sets("carts", timeout=60).add(key, item)

    with ThreadPoolExecutor(50) as pool:
        [*pool.map(add, range(50))]
    assert client.sets("carts").get(key) == set(range(150))


def test_tasks_and_threads_of_an_asyncio_client_share_a_set(node, key, patient):
    async def main():
        async with dynamokv.DistributedKVStore([node.address]) as kv:
            carts = kv.sets("async", timeout=60)
            adds = [asyncio.create_task(carts.add(key, number)) for number in range(100)]
            await asyncio.sleep(0)
            adds.pop().cancel()
            await asyncio.gather(*adds, asyncio.to_thread(carts.blocking.add, key, "thread"))
            await asyncio.to_thread(kv.blocking.sets("async").discard, key, 0)
            return [item async for item in carts.items()]

    assert asyncio.run(main()) == [(key, {*range(1, 99), "thread"})]


def together(*calls):
    async def gather():
        return await asyncio.gather(*calls, return_exceptions=True)

    return asyncio.run(gather())


@pytest.mark.slow
def test_waiting_changes_share_a_write(simulated, key):
    carts = simulated.client().asynchronous.sets("carts")
    together(carts.add(key, "tea"))
    began = simulated.seconds
    together(carts.add(key, "milk"))
    one_change, began = simulated.seconds - began, simulated.seconds
    adds = [carts.add(key, number) for number in range(500)]
    assert {*together(*adds, carts.discard(key, "tea"))} == {None}
    assert simulated.seconds - began < 20 * one_change
    assert merged(simulated, key) == {"milk", *range(500)}


def test_a_change_that_is_too_large_fails_alone(simulated, key):
    carts = simulated.client().asynchronous.sets("carts")
    outcomes = together(*[carts.add(key, it) for it in (1, 2, "x" * SET_BYTES_MAX, 3)])
    assert [it and type(it) for it in outcomes] == [None, None, dynamokv.ValueTooLarge, None]
    assert merged(simulated, key) == {1, 2, 3}


class SharedWrite:
    """Two adds, driven by hand up to the put of the first, which includes the second."""

    def __init__(self, store, key):
        self.session = session_of(store)
        scope = scope_of(store.sets("carts"))
        self.changes = [SetChange(scope, key, [item], (), None, None, None) for item in "ab"]
        self.first, self.second = [change.in_turn(self.session) for change in self.changes]
        ahead = Turn(self.session.connection, scope.name(key))
        ahead.enter()
        next(self.first)
        next(self.second)
        ahead.leave()
        self.put = self.first.send(self.session.call(next(self.first)))


@pytest.mark.slow
def test_a_change_is_not_acknowledged_by_fallback_replicas(key):
    with Ring(5) as ring:
        shared = SharedWrite(ring[0], key)
        owners = ring[0].bucket("carts").read(key, consistency="ALL").receipt.replicas
        for node in [it for it in ring if it.node_id in owners and it is not ring[0]][:2]:
            ring.crash(node)
        ring.advance(10)
        assert type(shared.session.call(shared.put)) is Failed
        assert ring[0].bucket("carts").put(key, "ordinary", consistency="SLOPPY_QUORUM").sloppy
        shared.first.close()
        shared.second.close()


def test_the_write_of_a_cancelled_caller_is_repeated_and_counts_once(simulated, carts, key):
    shared = SharedWrite(simulated[0], key)
    shared.first.close()
    simulated[0]._run(shared.second)
    shared.second.close()
    assert carts.get(key) == {"a", "b"}
    carts.discard(key, "b")
    shared.session.call(shared.put)
    assert merged(simulated, key) == {"a"}


def test_a_shared_write_that_was_applied_is_not_sent_again(simulated, carts, key):
    shared = SharedWrite(simulated[0], key)
    shared.session.call(shared.put)
    shared.first.close()
    carts_there = simulated[1].sets("carts")
    carts_there.discard(key, "b")
    call = shared.second
    put = call.send(shared.session.call(next(call)))
    assert put.values != shared.put.values
    with pytest.raises(StopIteration):
        call.send(shared.session.call(put))
    shared.second.close()
    assert merged(simulated, key) == {"a"}


@pytest.mark.slow
def test_a_shared_write_that_a_busy_set_has_forgotten_is_indeterminate(simulated, key):
    shared = SharedWrite(simulated[0], key)
    shared.session.call(shared.put)
    shared.first.close()
    carts = simulated[1].sets("carts")
    carts.delete(key)
    for number in range(RECENT_ADDS_MAX):
        carts.add(key, number)
    with pytest.raises(dynamokv.Indeterminate, match="does not show"):
        simulated[0]._run(shared.second)
    shared.second.close()
    assert merged(simulated, key) == {*range(RECENT_ADDS_MAX)}


@pytest.mark.parametrize("shows_more", [False, True])
def test_a_refused_change_pauses_until_a_read_shows_more_siblings(simulated, key, shows_more):
    """While they waited for a slow disk, it read and wrote in a busy loop until its timeout."""
    carts, session = simulated[0].sets("carts"), session_of(simulated[0])
    carts.add(key, "a")
    call = SetChange(scope_of(carts), key, ["b"], (), None, None, None).run()
    call.send(session.call(next(call)))
    read = call.send(PutDone(0, 1, 2, [], False, [], [b""], [PutError.SIBLINGS]))
    if shows_more:
        carts.add(key, "c")
    assert (call.send(session.call(read)) == POLL_SECONDS) != shows_more


def test_a_refused_repetition_does_not_become_a_second_add(simulated, key):
    shared = SharedWrite(simulated[0], key)
    shared.first.close()
    call = shared.second
    assert call.send(shared.session.call(next(call))).values == shared.put.values
    with pytest.raises(dynamokv.Indeterminate, match="does not show"):
        call.send(PutDone(0, 1, 2, [], False, [], [b""], [PutError.SIBLINGS]))
    shared.second.close()


@pytest.mark.parametrize("is_applied", [True, False])
def test_a_refused_repetition_waits_for_the_first_answer(simulated, key, is_applied):
    shared = SharedWrite(simulated[0], key)
    refusal = PutDone(0, 1, 2, [], False, [], [b""], [PutError.SIBLINGS])
    call = shared.second
    next(call)  # it waits for the first caller, which then loses its turn
    assert call.send(shared.session.call(next(call))).values == shared.put.values
    assert call.send(refusal) == POLL_SECONDS
    with contextlib.suppress(StopIteration):
        shared.first.send(shared.session.call(shared.put) if is_applied else refusal)
    shared.first.close()
    simulated[0]._run(call)
    assert merged(simulated, key) == ({"a", "b"} if is_applied else {"b"})


def test_a_caller_whose_change_may_be_written_by_another_gets_indeterminate(simulated, key):
    shared = SharedWrite(simulated[0], key)
    simulated.advance(10)
    with pytest.raises(dynamokv.Indeterminate, match="may take effect"), shared.changes[1]:
        simulated[0]._run(shared.second)
    shared.first.close()
    shared.second.close()


@pytest.mark.slow
def test_a_worker_loses_no_change_when_its_member_is_killed(tmp_path):
    with sharing(2, data_dir=str(tmp_path)) as workers:
        running = runner(workers)
        [worker] = [it for it in workers if it is not running]
        loop = "for c in [kv.sets('c', timeout=30)] for n in range(50)"
        worker.begin(f"len([(c.add('k', n), c.discard('k', n - 2)) {loop}])")
        running.kill()
        assert worker.answer() == 50
        assert worker.ask("sorted(kv.sets('c').get('k'))") == [48, 49]


def test_a_lazy_handle_connects_at_the_first_change(node, key):
    with dynamokv.from_url(f"dynamokv://{node.address}") as kv:
        kv.sets("carts").add(key, "tea")
    assert node.sets("carts").get(key) == {"tea"}
    with pytest.raises(dynamokv.ClosedError):
        kv.sets("carts").add(key, "milk")


GOLDEN = (Path(__file__).parents[2] / "golden" / "sets.txt").read_text("utf-8").splitlines()[1:]
OWN_DOT = Dot(b"own dot.", 99)


@pytest.mark.parametrize("line", GOLDEN, ids=range(len(GOLDEN)))
def test_golden_sets_are_read_and_written_alike(line):
    _, data, items = line.split(" ", 2)
    value = bytes.fromhex(data)
    state = stored.decode(Version(OWN_DOT, value))
    assert repr(sorted(items_of(state, CBOR), key=repr)) == items
    adds = {id: it._replace(dot=None) if it.dot == OWN_DOT else it for id, it in state.adds.items()}
    assert stored.encode(state._replace(adds=adds)) == value
    with pytest.raises(dynamokv.SerializationError):
        decode_value(value, CBOR)


@pytest.mark.slow
def test_a_malformed_set_gives_a_typed_error():
    random, whole = Random(0), bytes.fromhex(GOLDEN[-1].split()[1])
    refused = 0
    for _ in range(2000):
        value = bytearray(whole)
        at = random.randrange(len(value))
        value[at : at + random.randrange(3)] = random.randbytes(random.randrange(3))
        try:
            stored.encode(stored.decode(Version(OWN_DOT, bytes(value))))
        except dynamokv.SerializationError:
            refused += 1
    assert refused > 500


def test_read_returns_the_items_with_their_expiry() -> None:
    with Ring(1, partitions=8) as ring:
        carts = ring[0].sets("carts")
        for _ in range(2):  # missing, and then emptied
            entry = carts.read("ada")
            assert (entry.value, entry.exists, entry.ttl) == (set(), False, None)
            carts.add("ada", "tea", "milk", ttl=60)
            entry = carts.read("ada")
            assert (entry.value, entry.exists) == ({"tea", "milk"}, True)
            assert entry.ttl == pytest.approx(60, abs=1)
            carts.delete("ada")
