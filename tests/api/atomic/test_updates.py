"""``update`` and ``pop`` of atomic keys: their deadline, their checks, and turn taking."""

import asyncio
import os
import threading
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv.api.atomic import calls as atomic_calls
from dynamokv.api.atomic import updates as atomic_updates
from dynamokv.api.plumbing import turns
from dynamokv.testing import Ring
from dynamokv.wire.messages.atomic import Action
from tests import waiting
from tests.api.simulated_stores import FACES, Face, face_of
from tests.support.handles import scope_of


@pytest.fixture
def simulated():
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=FACES)
def face(request, simulated):
    return Face(face_of(simulated, request.param).store.atomic())


@pytest.fixture(autouse=True)
def no_queue_is_left():
    yield
    assert not turns._queues


@pytest.fixture
def patient(monkeypatch):
    """No caller loses its turn, however busy the machine is."""
    monkeypatch.setattr(atomic_updates, "TURN_SECONDS", 60)


@pytest.fixture
def asked(monkeypatch):
    """The actions of all requests."""
    actions, ask = [], atomic_calls.ask

    def noted(scope, key, timeout, action, *arguments, **options):
        actions.append(action)
        return ask(scope, key, timeout, action, *arguments, **options)

    monkeypatch.setattr(atomic_calls, "ask", noted)
    return actions


def plus_one(value):
    return value + 1


def queued():
    return sum(map(len, list(turns._queues.values())))


# --- the function ---------------------------------------------------------------------------------


@pytest.mark.sampled
def test_a_change_in_place_is_refused(face):
    """The None that ``append`` returns replaced the list."""
    face.put("cart", ["bread"])
    for key in ("cart", "new"):
        with pytest.raises(dynamokv.UsageError, match="changed the value in place"):
            face.update(key, lambda cart: cart.append("milk"), default=[])
    assert (face.get("cart"), face.read("new").exists) == (["bread"], False)
    assert face.update("cart", lambda cart: None) is None
    assert face.get("cart", "missing") is None


@pytest.mark.sampled
def test_what_is_no_plain_function_is_refused(face):
    async def later(value):
        return 1

    with pytest.raises(dynamokv.UsageError, match="does not await"):
        face.update("key", later)
    with pytest.raises(dynamokv.UsageError, match="must be a function"):
        face.update("key", 5)


@pytest.mark.sampled
def test_each_attempt_gets_a_default_of_its_own(simulated, face):
    default, other, given = {"items": []}, simulated[2].atomic(), []

    def add(cart):
        given.append(cart)
        if len(given) == 1:
            other.put("cart", {"items": ["tea"]})
        elif len(given) == 2:
            other.delete("cart")
        cart["items"].append("milk")
        return cart

    assert face.update("cart", add, default=default) == {"items": ["milk"]}
    assert (len(given), default) == (3, {"items": []})


@pytest.mark.parametrize("marker", [object(), type("Missing", (), {})(), KeyError, ...])
def test_a_marker_as_the_default_keeps_its_identity(node, key, marker):
    assert node.atomic().update(key, lambda value: value is marker, default=marker) is True


# --- the deadline ---------------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.sampled
def test_update_ends_at_its_timeout_and_backs_off_while_others_win(simulated, face, monkeypatch):
    """The timeout began anew with each attempt, and there was no pause between them."""
    other, clock, times = simulated[2].atomic(), scope_of(face.store).clock, []

    pauses, backoff = [], atomic_updates.Attempts._backoff

    def noted(*arguments):
        pauses.append(backoff(*arguments))
        return pauses[-1]

    monkeypatch.setattr(atomic_updates.Attempts, "_backoff", noted)

    def beaten(value):
        times.append(clock.monotonic())
        assert len(times) < 500
        other.incr("key")
        return "never"

    began = clock.monotonic()
    with pytest.raises(dynamokv.Overloaded, match=r"timeout of 0\.5 s passed") as failure:
        face.update("key", beaten, timeout=0.5)
    assert "'key'" not in str(failure.value)  # A framework's span would record it.
    assert 0.4 < clock.monotonic() - began <= 0.5
    assert other.get("key") == len(times)
    assert len(set(pauses)) >= len(times) - 2 > 5
    assert sum(pauses) < clock.monotonic() - began, "they pass in virtual time"
    assert pauses[0] < max(pauses) <= atomic_updates.BACKOFF_SECONDS_MAX


@pytest.mark.sampled
def test_pop_ends_at_its_timeout_while_others_win(simulated, face, monkeypatch):
    other, decode = simulated[2].atomic(), atomic_calls.decode

    def beaten(scope, content):
        assert other.incr("key") < 500
        return decode(scope, content)

    other.put("key", 0)
    monkeypatch.setattr(atomic_calls, "decode", beaten)
    with pytest.raises(dynamokv.Overloaded):
        face.pop("key", timeout=0.2)
    assert "key" in other


def test_updates_of_different_keys_can_share_their_messages(simulated, monkeypatch):
    """Requests are only joined if their timeouts are equal."""
    bucket, timeouts, ask = simulated[0].asynchronous.atomic(), set(), atomic_calls.ask

    def noted(scope, key, timeout, *arguments):
        timeouts.add(scope.budget_of(timeout))
        return ask(scope, key, timeout, *arguments)

    async def main():
        await asyncio.gather(*(bucket.update(f"{n}", plus_one, default=0) for n in range(8)))

    monkeypatch.setattr(atomic_calls, "ask", noted)
    asyncio.run(main())
    assert timeouts == {10_000}


# --- turns ----------------------------------------------------------------------------------------


@pytest.mark.slow
def test_tasks_take_turns_and_need_one_write_each(simulated, patient, asked):
    """Each of 64 callers needed 32 attempts on average."""
    kv = simulated.client().asynchronous

    async def main():
        calls = (kv.atomic("hot").update("key", plus_one, default=0) for _ in range(64))
        return await asyncio.gather(*calls)

    assert asyncio.run(main()) == [*range(1, 65)]
    assert (asked.count(Action.WRITE), asked.count(Action.READ)) == (64, 2)


@pytest.mark.slow
@pytest.mark.sampled
def test_threads_take_turns_and_need_one_write_each(kv, key, patient, asked):
    def update(_):
        return kv.atomic().update(key, plus_one, default=0, timeout=60)

    with ThreadPoolExecutor(16) as pool:
        assert sorted(pool.map(update, range(160))) == [*range(1, 161)]
    assert asked.count(Action.WRITE) < 200


@pytest.mark.slow
def test_threads_and_event_loops_share_a_simulated_member(simulated):
    def update(number):
        if number % 2:
            return simulated[0].atomic().update("key", plus_one, default=0)
        return asyncio.run(simulated[0].asynchronous.atomic().update("key", plus_one, default=0))

    with ThreadPoolExecutor(4) as pool:
        assert sorted(pool.map(update, range(40))) == [*range(1, 41)]


@pytest.mark.slow
def test_a_busy_process_lets_another_one_in(simulated, patient):
    """Writes that start from each other leave no time for another's read and write."""
    busy, other = simulated[0].asynchronous.atomic(), simulated.client().asynchronous.atomic()

    async def main():
        told, over = [], False

        async def work():
            while not over:
                told.append(await busy.update("key", plus_one, default=0))

        workers = [asyncio.create_task(work()) for _ in range(8)]
        try:
            for _ in range(3):
                told.append(await other.update("key", plus_one, default=0))
        finally:
            over = True
            await asyncio.gather(*workers)
        return told

    told = asyncio.run(main())
    assert sorted(told) == [*range(1, len(told) + 1)]


def test_one_of_many_pops_gets_the_value(simulated, patient):
    bucket = simulated[0].asynchronous.atomic()

    async def main():
        await bucket.put("key", "job")
        pops = [bucket.pop("key", "none") for _ in range(3)]
        return await asyncio.gather(*pops, bucket.update("key", plus_one, default=0))

    assert asyncio.run(main()) == ["job", "none", "none", 1]


def test_a_caller_that_fails_or_is_cancelled_passes_the_turn_on(simulated, patient):
    bucket = simulated[0].asynchronous.atomic()

    def spoil(items):
        items.append("spoilt")
        raise LookupError

    async def main():
        await bucket.put("key", [])
        functions = [lambda it: [*it, 0], lambda it: [*it, 1], spoil, lambda it: [*it, 3]]
        tasks = [asyncio.create_task(bucket.update("key", fn)) for fn in functions]
        await asyncio.sleep(0)
        assert queued() == 4
        tasks[1].cancel()
        tasks[0].cancel()
        return await asyncio.gather(*tasks, return_exceptions=True)

    *failed, last = asyncio.run(main())
    assert [type(it) for it in failed] == [asyncio.CancelledError] * 2 + [LookupError]
    assert last == [3]


def test_a_caller_never_starts_from_a_value_older_than_its_call(node, key, patient):
    """It would report an empty stock after another process has filled it."""
    bucket, inside, go = node.atomic(), threading.Event(), threading.Event()

    def sold_out(value):
        inside.set()
        go.wait(waiting.SECONDS)
        raise LookupError

    with ThreadPoolExecutor(2) as pool:
        first = pool.submit(bucket.update, key, sold_out, timeout=60)
        assert inside.wait(waiting.SECONDS)
        bucket.put(key, "lamp")
        second = pool.submit(bucket.pop, key, timeout=60)
        waiting.until(lambda: queued() == 2, "the second caller waits")
        go.set()
        assert (type(first.exception()), second.result()) == (LookupError, "lamp")


def test_the_timeout_holds_while_a_caller_waits_for_its_turn(node, key, patient):
    bucket = node.atomic()

    def slow(value):
        with ThreadPoolExecutor(1) as pool:
            error = pool.submit(bucket.update, key, lambda _: "never", timeout=0.05).exception()
        return type(error).__name__

    assert bucket.update(key, slow, timeout=60) == "Overloaded"


@pytest.mark.parametrize("in_thread", [False, True])
def test_a_function_may_wait_for_an_update_of_its_own_key(node, key, in_thread, request):
    if not in_thread:
        request.getfixturevalue("patient")
    bucket = node.atomic(timeout=waiting.SECONDS)

    def outer(value):
        if value is None and in_thread:
            with ThreadPoolExecutor(1) as pool:
                pool.submit(bucket.update, key, lambda _: 10).result()
        elif value is None:
            bucket.update(key, lambda _: 10)
        return (value or 0) + 1

    assert bucket.update(key, outer) == 11


def test_an_update_on_a_closed_handle_leaves_no_queue():
    with dynamokv.join(durability="os") as kv:
        bucket = kv.atomic()
    with pytest.raises(dynamokv.ClosedError):
        bucket.update("key", str)
    assert not turns._queues


def test_a_forked_child_has_no_queues(node, key):
    def fork(value):
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            child = os.fork()
        if not child:
            os._exit(queued())
        return queued(), os.waitpid(child, 0)[1]

    assert node.atomic().update(key, fork) == (1, 0)


def test_renew_sets_the_expiry_at_each_write(kv):
    bucket = kv.atomic("renewed")
    bucket.put("key", 1, ttl=100)
    bucket.update("key", abs, ttl=10_000)
    assert bucket.read("key").ttl <= 100
    bucket.update("key", abs, ttl=10_000, renew=True)
    assert 100 < bucket.read("key").ttl <= 10_000
    bucket.update("key", abs, renew=True)
    assert bucket.read("key").ttl is None
