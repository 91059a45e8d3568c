"""A build or a drop, beside writers, faults, and other callers that freeze or die."""

import asyncio
from contextlib import suppress

import pytest

from dynamokv import Index, IndexNotReady, Overloaded, QuorumError, UniqueViolation, UsageError
from dynamokv.api.indexes.index_builds import IndexBuild
from dynamokv.api.indexes.index_checks import check_index
from dynamokv.api.indexes.index_entries import MARGIN_MS
from dynamokv.api.indexes.index_lifecycle import create_index, drop_index
from dynamokv.api.listings.listing import Pages
from dynamokv.api.plumbing import drivers
from dynamokv.protocol.extensions.polls import page_forward
from dynamokv.records.keys import INDEX_BUCKET, split_name
from dynamokv.testing import Ring
from dynamokv.wire.messages import ReadPage, scan_of
from dynamokv.wire.messages.atomic import Action, AtomicRequest
from tests.api.atomic.callers import SteppedCaller
from tests.api.indexes.test_index_builds import CITY, EMAIL, USERS, Died, filled, in_rome, states
from tests.api.indexes.test_indexed_writes import Operator
from tests.support.handles import scope_of, session_of
from tests.support.indexed import put_as_declared

pytestmark = pytest.mark.slow


@pytest.fixture
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


def run(users, call, *arguments, before, then):
    """Make a call, and run ``then`` ahead of its first request for which ``before`` holds."""
    call, is_due = call(session_of(users), scope_of(users), *arguments), True

    def interrupted():
        nonlocal is_due
        reply = None
        while True:
            try:
                step = call.send(reply)
            except StopIteration as done:
                return done.value
            if is_due and any(map(before, step if type(step) is list else [step])):
                is_due = False
                then()
            reply = yield step

    result = drivers.run(session_of(users), interrupted())
    assert not is_due
    return result


def of_entry(action):
    return lambda it: (
        type(it) is AtomicRequest
        and it.action == action
        and split_name(it.names[0])[0] == INDEX_BUCKET
    )


def build(users, then, index=CITY):
    """Create an index, and run ``then`` between the listing and the first entries."""
    return run(users, create_index, index, None, None, before=of_entry(Action.WRITE), then=then)


def is_exact(users):
    return users.check_index("city")[1:] == (0, 0, [])


def count_entries(kv):
    return kv.atomic(INDEX_BUCKET).estimated_count()


@pytest.mark.parametrize("key", ["u0", "new"])
@pytest.mark.parametrize("builder", [1, 2])
def test_a_write_that_reached_one_owner_is_indexed_or_never_chosen(builder, key, monkeypatch):
    monkeypatch.setattr("dynamokv.protocol.replica.requests._fetch_page", lambda *_: [])
    with Ring(3, partitions=8, read_lease=0) as ring:
        users = filled(ring[0])
        users.put(key, {"city": "Rome"})
        if key == "new":
            users.delete(key)
        first = (
            session_of(ring[0]).running().state.proposer.coordinator_of(scope_of(users).name(key))
        )
        owners = sorted(ring, key=lambda it: session_of(it).running().state.node_id != first)
        ring.partition(*[[it] for it in owners])
        with pytest.raises(QuorumError):
            owners[0].atomic("users").put(key, {"city": "Oslo"}, timeout=2)
        ring.partition([owners[0]])
        ring.advance(3)
        users = owners[builder].atomic("users")
        with pytest.raises(IndexNotReady, match="all owners"):
            users.create_index(CITY, timeout=2)
        ring.heal()
        users.create_index(CITY)
        ring.partition([owners[3 - builder]])
        ring.advance(3)
        assert is_exact(users)


def test_a_transaction_that_has_committed_before_the_fence_is_seen(ring):
    users = filled(ring[0])

    def move(tx):
        tx[users].batch_put({"u0": {"city": "Oslo"}, "new": {"city": "Oslo"}}).raise_for_errors()

    SteppedCaller(ring[0], move).before(Action.RELEASE)
    users.create_index(CITY)
    assert [it.key for it in users.query("city", "Oslo")] == ["new", "u0"]
    assert is_exact(users)


def test_items_that_change_during_a_step_leave_no_stale_entries(ring):
    other = ring.client().atomic("users")

    def write():
        other.put("u0", {"city": "Oslo"})
        other.delete("u1")
        other.expire("u2", 1000)

    users = filled(ring[0])
    assert build(users, write).stale == 2
    assert is_exact(users)


def test_the_next_builder_examines_the_last_step_of_a_dead_one(ring, small_steps, monkeypatch):
    users, steps = filled(ring[0]), []

    def add_and_die(self, wanted, *arguments, add=IndexBuild._add):
        steps.append(wanted)
        if len(steps) < 4 or not wanted:
            return (yield from add(self, wanted, *arguments))
        users.delete(split_name(wanted[0][1])[1])
        patch.setattr(IndexBuild, "_changed", lambda *_: (_ for _ in ()).throw(Died()))
        return (yield from add(self, wanted, *arguments))

    with monkeypatch.context() as patch:
        patch.setattr(IndexBuild, "_add", add_and_die)
        with pytest.raises(Died):
            users.create_index(CITY)
    assert users.create_index(CITY).stale == 1
    assert is_exact(users)


def test_a_duplicate_gets_its_entry_once_the_other_item_is_gone(ring, small_steps):
    users = filled(ring[0], **{f"twin-{it}": USERS[it] for it in ("u0", "u1", "u2")})
    for _ in range(3):
        with pytest.raises(UniqueViolation) as raised:
            users.create_index(EMAIL)
        users.delete(raised.value.key)
    began = ring.seconds
    users.create_index(EMAIL)
    assert ring.seconds - began < 1  # in virtual time: it has not waited for the earlier caller
    assert users.check_index("email") == (24, 0, 0, [])


def test_an_entry_that_would_expire_before_its_item_is_renewed(ring):
    users = filled(ring[0])
    put_as_declared(ring[0], "users", CITY, {"u0": USERS["u0"]}, ttl=5)
    users.expire("u0")
    users.put("u1", USERS["u1"], ttl=5)
    users.create_index(CITY)
    ring.advance(6 + MARGIN_MS / 1000)
    assert (in_rome(users), count_entries(ring[0])) == ({*USERS} - {"u1"}, 23)


def test_a_builder_cleans_up_after_a_drop_that_has_overtaken_it(ring):
    users = filled(ring[0])
    with pytest.raises(UsageError, match="dropped"):
        build(users, lambda: ring[1].atomic("users").drop_index("city"))
    assert (count_entries(ring[0]), users.indexes()) == (0, [])
    assert ring[0].atomic("users", evict=True).put("u0", "a plain write")


def test_a_listing_that_has_failed_at_a_held_key_gives_that_page_again():
    """A build or a drop that went on skipped the page, or raised IndexError after the last."""
    with Ring(1, partitions=1) as ring:
        users = ring[0].atomic("users")
        caller = SteppedCaller(ring[0], lambda tx: (tx[users].put("a", 1), tx[users].put("b", 1)))
        caller.before(Action.COMMIT)
        pages = Pages(scope_of(users)._replace(budget_ms=50))
        with pytest.raises(Overloaded):
            users._run(pages.keys(session_of(users)))
        assert not pages.over
        caller.finish()
        assert users._run(pages.keys(session_of(users))) == ["a", "b"]
        assert pages.over


def test_a_frozen_drop_spares_a_later_index_of_the_same_name(ring):
    users = filled(ring[0])
    users.create_index(CITY)

    def create_again():
        ring[1].atomic("users").create_index(CITY)

    run(users, drop_index, "city", None, None, before=of_entry(Action.HOLD), then=create_again)
    assert (states(users), in_rome(users)) == ({"city": "ready"}, {*USERS})


def test_a_frozen_repair_spares_a_later_index_of_the_same_name(ring):
    put_as_declared(ring[0], "users", CITY, USERS)
    Operator(ring, "users").create(Index("city", field="town"), is_ready=False)
    users = ring[0].atomic("users")

    def store():
        Operator(ring, "users").drop("city")
        ring[1].atomic("users").create_index(CITY)

    with pytest.raises(UsageError, match="another caller"):
        run(users, check_index, "city", True, None, before=of_entry(Action.HOLD), then=store)
    assert in_rome(ring[1].atomic("users")) == {*USERS}


def test_a_build_outlasts_a_cut_and_a_join(ring):
    users = filled(ring.client())

    def disturb():
        ring.add()
        ring.crash(0)
        ring.crash(1)
        with suppress(QuorumError):
            users.get("u0", timeout=1)
        ring.restart(0)
        ring.restart(1)

    build(users, disturb)
    assert is_exact(users)


def test_a_page_from_a_quorum_is_not_taken(ring, monkeypatch):
    """A member of 0.9.0 answers with one while a peer has not named its release."""
    asked, forward = [], page_forward.PageForward.__init__

    def as_scan_at_first(self, id, origin, request, now):
        asked.append(type(request) is ReadPage and request.start)
        is_first = asked[-1] and asked.count(asked[-1]) == 1
        forward(self, id, origin, scan_of(request) if is_first else request, now)

    users = filled(ring.client())
    monkeypatch.setattr(page_forward.PageForward, "__init__", as_scan_at_first)
    assert users.create_index(CITY).items == 24
    assert asked.count(next(filter(None, asked))) > 1


def test_a_cancelled_call_can_be_repeated(ring, small_steps):
    filled(ring[0])
    users = ring[0].asyncio.atomic("users")

    async def cancel_and_repeat():
        task = asyncio.ensure_future(users.create_index(CITY, progress=lambda _: task.cancel()))
        with pytest.raises(asyncio.CancelledError):
            await task
        with pytest.raises(IndexNotReady, match="another caller"):
            await users.create_index(CITY, timeout=1)
        return await users.create_index(CITY)

    assert asyncio.run(cancel_and_repeat()).items == 24


def test_calls_with_a_short_timeout_add_up(ring, small_steps):
    users, calls = filled(ring[0]), 0
    while states(users) != {"city": "ready"}:
        calls += 1
        assert calls < 20
        with suppress(IndexNotReady):
            users.create_index(CITY, timeout=0)
    assert (calls > 1, is_exact(users)) == (True, True)


def test_a_build_and_a_drop_keep_to_a_rate_limit():
    with Ring(1, partitions=8) as ring:
        users = filled(ring[0])
        ring[0].limit_rate(2)
        began = ring.seconds
        assert users.create_index(CITY, timeout=100).missing == 24
        assert ring.seconds - began > 10
        assert users.drop_index("city", timeout=200)
        ring[0].limit_rate(None)
        assert count_entries(ring[0]) == 0


def test_an_index_for_which_the_ring_has_no_room_is_not_stored(ring, monkeypatch):
    monkeypatch.setattr("dynamokv.limits.INDEXED_BUCKETS_MAX", 1)
    ring[0].atomic("first").create_index(CITY)
    users = ring[0].atomic("users", indexes=[CITY])
    users.put("u0", USERS["u0"])
    with pytest.raises(UsageError, match="1 buckets"):
        users.create_index(CITY)
    users.put("u1", USERS["u1"])
    assert users.indexes() == []
