"""``wait`` and ``watch`` on a simulated ring: members and clients, blocking and asyncio."""

import asyncio
import gc
from unittest.mock import Mock

import pytest

import dynamokv
from dynamokv.api.plumbing.polls import subscriptions
from dynamokv.protocol.base.effects import Changed, Written
from dynamokv.testing import Ring
from tests.api.channels.test_channels import owners_of
from tests.api.simulated_stores import FACES, face_of
from tests.support.handles import session_of


@pytest.fixture
def ring():
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=["member", "client"])
def kv(request, ring):
    return ring[1] if request.param == "member" else ring.client()


def bucket_of(store, kind, **defaults):
    return (store.atomic if kind == "atomic" else store.bucket)("b", **defaults)


KINDS = pytest.mark.parametrize("kind", ["ordinary", "atomic"])


def watched_rows(ring):
    return sum(len(session_of(node).process.state.store.watched) for node in ring)


@pytest.mark.sampled
@pytest.mark.parametrize("face", FACES)
def test_wait_returns_the_first_entry_that_differs_or_none(ring, face):
    kv = face_of(ring, face)
    missing = kv.wait("k", None, default="default")
    assert (missing.exists, missing.value) == (False, "default")
    began = ring.seconds
    assert kv.wait("k", missing, timeout=2) is None
    assert ring.seconds - began == pytest.approx(2, abs=0.1)
    ring[0].put("k", 1)
    entry = kv.wait("k", missing, timeout=0)
    assert (entry.value, entry.context) == (1, kv.read("k").context)
    assert kv.wait("k", kv.read("k"), timeout=0) is None


@KINDS
def test_a_positional_timeout_of_wait_is_refused_and_not_taken_for_the_default(ring, kind):
    with pytest.raises(TypeError, match="positional"):
        bucket_of(ring[0], kind).wait("k", None, 5)


def test_a_timeout_beyond_all_floats_is_no_limit(ring):
    assert not ring[0].wait("k", None, timeout=10**400).exists


@KINDS
@pytest.mark.slow
def test_a_watch_shows_writes_deletes_and_expiry(ring, kv, kind):
    writer = bucket_of(ring[0], kind)
    with bucket_of(kv, kind).watch("k", "none") as watch:
        assert next(watch).value == "none"
        writer.put("k", 1)
        assert next(watch).value == 1
        writer.delete("k")
        assert not next(watch).exists
        writer.put("k", 2, ttl=10)
        began = ring.seconds
        assert [next(watch).value, next(watch).value] == [2, "none"]
        assert ring.seconds - began == pytest.approx(10, abs=0.6)
        assert watch.get(timeout=5) is None
    assert list(watch) == []


@KINDS
@pytest.mark.slow
def test_a_watch_goes_on_while_each_member_restarts_and_one_joins(ring, kind):
    writer, watch = bucket_of(ring.client(), kind), bucket_of(ring.client(), kind).watch("k")
    next(watch)
    for number in range(3):
        ring.crash(number)
        ring.advance(1)
        writer.put("k", number)
        assert next(watch).value == number
        ring.restart(number)
    ring.add()
    assert watch.get(timeout=3) is None
    writer.put("k", "moved")
    assert next(watch).value == "moved"


@KINDS
@pytest.mark.slow
def test_a_watch_without_a_majority_raises_and_continues_after_healing(ring, kind):
    watch = bucket_of(ring[1], kind).watch("k")
    next(watch)
    ring.partition([1])
    began = ring.seconds
    with pytest.raises(dynamokv.ReadFailed, match="no majority"):
        next(watch)
    assert ring.seconds - began < dynamokv.NodeConfig().request_timeout + 2
    bucket_of(ring[0], kind).put("k", 1)
    ring.heal()
    assert next(watch).value == 1


@pytest.mark.slow
def test_short_waits_without_a_majority_do_not_claim_that_nothing_has_changed(ring):
    seen, watch = ring[1].read("k"), ring[1].watch("k")
    next(watch)
    ring.partition([1])
    ring.advance(13)  # past the default timeout
    with pytest.raises(dynamokv.ReadFailed):
        watch.get(timeout=0)
    with pytest.raises(dynamokv.ReadFailed):
        ring[1].wait("k", seen, timeout=0.1)


@pytest.mark.sampled
@pytest.mark.parametrize("cut", range(3))
def test_a_client_turns_from_a_member_that_is_cut_off_from_the_others(ring, cut):
    watch = ring.client().watch("k")
    next(watch)
    ring.partition([cut], [it for it in range(3) if it != cut])
    ring.advance(2)
    ring[(cut + 1) % 3].put("k", 1)
    assert next(watch).value == 1


@pytest.mark.slow
def test_a_watch_with_a_short_timeout_is_not_failed_by_a_check_that_was_due(ring):
    other = ring[0].watch("other")
    next(other)
    for number in range(60):
        ring.advance(0.001)
        assert not ring[0].bucket("b", timeout=0.2).wait(str(number), None).exists


def test_a_listener_can_listen_again_while_it_is_told_of_an_error(ring):
    watch = ring[0].watch("k")
    next(watch)
    keys, name = watch._intake._keys, watch._intake._name
    again = Mock()
    listener = Mock(on_error=lambda _: (keys.unlisten(name, listener), keys.listen(name, again)))
    keys.listen(name, listener)
    watch.close()
    ring.advance(0.1)
    subscription = listener.on_state.call_args.args[0]
    keys.subscriptions._end(subscription, dynamokv.Overloaded("refused"))
    ring.advance(0.1)
    assert again.on_state.called
    keys.unlisten(name, again)
    ring.advance(10)
    assert not watched_rows(ring)


def test_owners_hear_of_a_change_before_the_write_is_acknowledged(ring):
    watch, events = ring[0].watch("k"), []
    next(watch)
    member = session_of(ring[0]).process
    member.world.watchers.append(lambda at, event, _: at is member and events.append(type(event)))
    ring[0].put("k", 1, consistency="ALL")
    assert events.index(Changed) < events.index(Written)


@pytest.mark.slow
def test_wait_never_returns_a_state_from_before_the_seen_one(ring):
    ring[0].put("k", "old", consistency="ALL")
    ring.partition([0])
    ring.advance(2)
    ring[0].put("k", "new", consistency="ONE")
    seen = ring[0].read("k", consistency="ONE")
    assert ring[1].wait("k", seen, timeout=2) is None


@pytest.mark.slow
def test_wait_raises_if_the_only_owner_of_the_seen_state_stays_away():
    with Ring(4) as ring:
        owner, other, _ = owners_of(ring, "k")
        owner.put("k", "old", consistency="ALL")
        ring.partition([owner])
        ring.advance(2)
        owner.put("k", "new", consistency="ONE")
        with pytest.raises(dynamokv.ReadFailed, match="earlier state than the seen one"):
            other.wait("k", owner.read("k", consistency="ONE"), timeout=30)


def snapshot(ring):
    """Returns what starts the whole ring again from its disks as they are now."""
    ring.advance(0.1)
    disks = [session_of(node).machine.snapshot() for node in ring]

    def go_back():
        for node, disk in zip(ring, disks, strict=True):
            ring.crash(node)
            session_of(node).machine.restore(disk)
        ring.heal()

    return go_back


@pytest.mark.slow
@pytest.mark.sampled
@KINDS
@pytest.mark.parametrize("change", ["put", "delete", "create"])
def test_a_watch_shows_that_the_ring_went_back(ring, kind, change):
    bucket = bucket_of(ring.client(), kind)
    if change != "create":
        bucket.put("k", "saved")
    go_back, watch = snapshot(ring), bucket.watch("k")
    saved = next(watch).value
    bucket.delete("k") if change == "delete" else bucket.put("k", "lost")
    watched, read = next(watch), bucket.read("k")
    go_back()
    assert bucket.get("k") == saved
    for entry in (
        watch.get(timeout=5),
        bucket.wait("k", watched, timeout=0),
        bucket.wait("k", read, timeout=0),
    ):
        assert entry is not None
        assert entry.value == saved
    assert watch.get(timeout=1) is None
    bucket.put("k", "later")
    assert next(watch).value == "later"


@pytest.mark.slow
def test_a_majority_is_enough_to_show_a_watch_that_the_ring_went_back(ring):
    kv = ring.client()
    kv.put("k", "saved")
    go_back = snapshot(ring)
    kv.put("k", "lost")
    seen = kv.wait("k", None)
    go_back()
    ring.advance(5)
    ring.crash(0)
    assert kv.wait("k", seen, timeout=5).value == "saved"


def test_watchers_of_one_key_each_get_every_latest_state(ring, kv):
    watches = [kv.watch("k") for _ in range(3)]
    for number, watch in enumerate(watches):
        ring[0].put("k", number)
        assert next(watch).value == number
    watches.pop().close()
    ring[0].put("k", "last")
    ring.advance(0.1)
    assert [next(watch).value for watch in watches] == ["last", "last"]


@pytest.mark.slow
@pytest.mark.sampled
def test_a_watch_that_is_dropped_leaves_nothing_at_the_owners(ring, kv):
    for _ in kv.watch("k"):
        assert watched_rows(ring)
        break
    gc.collect()
    ring.advance(10)
    assert not watched_rows(ring)


def test_a_cancelled_call_loses_no_state(ring):
    async def run():
        kv = ring[1].asynchronous
        async with kv.watch("k") as watch:
            await anext(watch)
            waiting = asyncio.ensure_future(anext(watch))
            await asyncio.sleep(0)
            ring[0].put("k", 1)
            ring.advance(0.1)
            waiting.cancel()
            assert (await anext(watch)).value == 1
        assert [entry async for entry in watch] == []

    asyncio.run(run())


def test_a_rate_limit_refuses_a_new_watch_and_leaves_the_others_alone(ring):
    ring[1].limit_rate("1/s", bucket="limited")
    first, second = (ring[1].bucket("limited").watch(key) for key in "ab")
    next(first)
    with pytest.raises(dynamokv.RateLimited):
        next(second)
    ring[0].bucket("limited").put("a", 1)
    assert next(first).value == 1
    ring.advance(1)
    assert not next(second).exists


def test_a_process_watches_a_limited_number_of_keys(ring, monkeypatch):
    monkeypatch.setattr(subscriptions, "SUBSCRIPTIONS_MAX", 1)
    with ring[0].watch("a") as first:
        next(first)
        with pytest.raises(dynamokv.Overloaded, match="limit of 1 watched keys"):
            ring[0].wait("b", None)


@pytest.mark.parametrize(
    ("call", "text"),
    [
        (lambda kv: kv.wait("k", kv.get("k", 5)), "not int"),
        (lambda kv: kv.wait("k", kv.read("other")), "another key"),
        (lambda kv: kv.atomic().wait("k", kv.read("k")), "not Entry"),
        (lambda kv: kv.wait("k", None, timeout=-1), "timeout must be"),
        (lambda kv: kv.watch(""), "key is empty"),
    ],
)
def test_bad_arguments_are_named(ring, call, text):
    with pytest.raises(dynamokv.UsageError, match=text):
        call(ring[0])


@pytest.mark.sampled
@KINDS
@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_watch_that_was_paused_says_nothing_until_it_is_confirmed(ring, kind, is_cut_off):
    """It said "no change" for the whole timeout of its store, however long the pause had been."""
    watch = bucket_of(ring[1], kind, timeout=1).watch("k")
    assert not watch.get().exists
    ring.pause(1)
    ring.advance(2)
    bucket_of(ring[0], kind).put("k", 1)
    ring.advance(4)
    if is_cut_off:
        ring.partition([1])
    ring.resume(1)
    if is_cut_off:
        with pytest.raises(dynamokv.ReadFailed):
            watch.get(timeout=0)
    else:
        assert watch.get(timeout=0).value == 1
