"""Local copies on a simulated ring: what a ``get`` with ``max_stale`` may return, and its cost."""

import asyncio
import contextlib
import datetime
import json
import logging
import math

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.api.max_stale import cache
from dynamokv.api.plumbing.calls import Copies
from dynamokv.testing import Ring
from dynamokv.wire.messages import Replicate
from tests.api.simulated_stores import FACES, face_of
from tests.api.watches.test_watch import snapshot
from tests.support.handles import scope_of, session_of


@pytest.fixture
def ring():
    with Ring(3) as ring:
        yield ring


@pytest.fixture(params=["member", "client"])
def kv(request, ring):
    return ring[1] if request.param == "member" else ring.client()


def copied(ring, kv, *keys, max_stale=1.0, **options):
    """A bucket that has copies of these keys."""
    flags = kv.bucket("flags", max_stale=max_stale, **options)
    for key in keys:
        flags.get(key)
    ring.advance(0.1)
    return flags


def hit(ring, flags, key, default=None):
    """The result of a get that sends no request: virtual time stands still."""
    began = ring.seconds
    value = flags.get(key, default)
    assert ring.seconds == began, f"{key} was not answered from a copy"
    return value


def is_hit(ring, flags, key):
    began = ring.seconds
    flags.get(key)
    return ring.seconds == began


def figures(kv):
    found = kv.metrics()
    names = ("local_copy_hits", "local_copy_misses", "local_copies", "watched_keys")
    return [found[name] for name in names]


def watched_rows(ring):
    return [len(session_of(node).process.state.store.watched) for node in ring]


@pytest.mark.sampled
@pytest.mark.parametrize("face", FACES)
def test_a_key_that_was_read_is_answered_from_its_copy_and_follows_writes(ring, face):
    kv = face_of(ring, face)
    assert figures(kv) == [0, 0, 0, 0]
    flags = copied(ring, kv, "k")
    assert hit(ring, flags, "k", "absent") == "absent"
    ring[0].bucket("flags").put("k", 1)
    ring.advance(0.05)
    assert hit(ring, kv.bucket("flags", max_stale=1.0), b"k") == 1
    ring[0].bucket("flags").delete("k")
    ring.advance(0.05)
    assert hit(ring, flags, "k") is None
    assert figures(kv) == [3, 1, 1, 1]


@pytest.mark.sampled
@pytest.mark.parametrize("max_stale", [0.1, 1.0, 60.0])
def test_the_copy_of_a_quiet_key_stays_usable(ring, kv, max_stale):
    flags = copied(ring, kv, "k", max_stale=max_stale)
    for _ in range(100):
        ring.advance(min(max_stale, 1.0) / 17)
        hit(ring, flags, "k")


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("level", ["QUORUM", "ONE"])
@pytest.mark.parametrize("cut", ["member", "client", "client with its member"])
def test_a_process_that_is_cut_off_stops_using_its_copy_in_time(ring, cut, level):
    kv = ring[1] if cut == "member" else ring.client()
    side = [kv, ring[1]] if cut == "client with its member" else [kv]
    writer = ring[0].bucket("flags")
    writer.put("k", "old")
    flags = copied(ring, kv, "k", max_stale=4.0, consistency=level, timeout=0.2)
    ring.partition(side, [it for it in ring if it not in side])
    writer.put("k", "new")
    written = ring.seconds
    assert hit(ring, flags, "k") == "old"
    ring.advance(written + 4.0 - ring.seconds)
    with pytest.raises(dynamokv.QuorumError):
        flags.get("k")
    ring.heal()
    assert flags.get("k") == "new"
    ring.advance(3)
    assert hit(ring, flags, "k") == "new"


@pytest.mark.sampled
def test_each_bucket_applies_its_own_max_stale_to_the_one_copy(ring, kv):
    lax = copied(ring, kv, "k", max_stale=30.0)
    ring.advance(0.3)
    strict = copied(ring, kv, "k", max_stale=0.1, timeout=0.2)
    for _ in range(50):
        ring.advance(0.013)
        hit(ring, strict, "k")
    assert figures(kv)[2:] == [1, 1]
    ring.partition([kv], [it for it in ring if it is not kv])
    ring.advance(0.1)
    hit(ring, lax, "k")
    with pytest.raises(dynamokv.QuorumError):
        strict.get("k")


def test_a_paused_process_does_not_use_its_old_copy(ring):
    flags = copied(ring, ring[1], "k")
    ring.pause(ring[1])
    ring[0].bucket("flags").put("k", 1)
    ring.advance(1.0)
    ring.resume(ring[1])
    with contextlib.suppress(dynamokv.Unavailable):  # it has not heard from its peers yet
        assert flags.get("k") == 1
    assert figures(ring[1])[0] == 0


@pytest.mark.slow
def test_copies_are_not_used_after_the_machine_was_suspended(ring, kv):
    flags = copied(ring, kv, "k")
    hit(ring, flags, "k")
    scope_of(kv).clock.jump(2000)  # the monotonic clock has stood still meanwhile
    assert [is_hit(ring, flags, "k"), is_hit(ring, flags, "k")] == [False, False]
    ring.advance(1.5)
    hit(ring, flags, "k")


@pytest.mark.slow
def test_copies_follow_a_ring_that_went_back(ring):
    kv = ring.client()
    kv.bucket("flags").batch_put({"changed": "saved", "deleted": "saved"})
    go_back, keys = snapshot(ring), ("changed", "deleted", "created")
    flags = copied(ring, kv, *keys, max_stale=60)
    flags.batch_put({"changed": "lost", "created": "lost"})
    flags.delete("deleted")
    assert [flags.get(key) for key in keys] == ["lost", None, "lost"]
    go_back()
    ring.advance(3)
    assert [flags.get(key) for key in keys] == ["saved", "saved", None]
    assert [hit(ring, flags, key) for key in keys] == ["saved", "saved", None]


def mute_watches(monkeypatch):
    """News no longer reaches the copies, which still count as confirmed."""
    monkeypatch.setattr(cache._Listener, "on_state", lambda *_: None)


WRITES = {
    "put": (lambda bucket: bucket.put("k", 2), 2),
    "put at ONE": (lambda bucket: bucket.put("k", 2, consistency="ONE"), 2),
    "delete": (lambda bucket: bucket.delete("k"), None),
    "update": (lambda bucket: bucket.update("k", lambda value: value + 1, resolver="latest"), 2),
    "batch_put": (lambda bucket: bucket.batch_put({"other": 0, "k": 2}), 2),
    "batch_delete": (lambda bucket: bucket.batch_delete(["other", "k"]), None),
}


def test_an_own_restore_is_seen_before_the_watch_reports_it(ring, monkeypatch, tmp_path):
    kv = ring.client()
    kv.bucket("flags").batch_put({"changed": "saved", "deleted": "saved"})
    backup.create(kv, tmp_path, share=1)
    kv.bucket("flags").put("changed", "later")
    kv.bucket("flags").delete("deleted")
    flags = copied(ring, kv, "changed", "deleted", max_stale=60)
    mute_watches(monkeypatch)
    backup.restore(kv, tmp_path, overwrite=True)
    assert [flags.get("changed"), flags.get("deleted")] == ["saved", "saved"]


@pytest.mark.slow
@pytest.mark.sampled
@pytest.mark.parametrize("face", FACES)
def test_own_writes_are_seen_before_the_watch_reports_them(ring, face, monkeypatch):
    kv = face_of(ring, face)
    for name, (write, expected) in WRITES.items():
        kv.bucket(name).put("k", 1)
        flags = kv.bucket(name, max_stale=60)
        flags.get("k")
        ring.advance(0.1)
        assert hit(ring, flags, "k") == 1
        with monkeypatch.context() as patch:
            mute_watches(patch)
            write(kv.bucket(name))
            ring.advance(0.01)
            assert [flags.get("k"), flags.get("k")] == [expected] * 2, name


@pytest.mark.slow
def test_a_copy_is_used_again_after_an_own_write_and_one_read(ring, kv):
    flags = copied(ring, kv, "k")
    flags.put("k", 1)
    assert flags.get("k") == 1
    ring.advance(0.01)
    assert hit(ring, flags, "k") == 1


def test_an_own_touch_is_seen_before_the_watch_reports_it(ring, kv, monkeypatch):
    kv.bucket("flags").put("k", 1, ttl=1)
    flags = copied(ring, kv, "k")
    mute_watches(monkeypatch)
    assert kv.bucket("flags").extend("k", 60)
    ring.advance(2)
    assert [flags.get("k"), flags.get("k")] == [1, 1]


@pytest.mark.sampled
@pytest.mark.parametrize("write", [lambda it: it.put("k", 1), lambda it: it.batch_put({"k": 1})])
def test_a_write_that_is_interrupted_is_seen_at_once(ring, kv, monkeypatch, write):
    flags = copied(ring, kv, "k")
    mute_watches(monkeypatch)
    call_all = session_of(kv).call_all

    def interrupted(requests):
        call_all(requests)
        raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt) as kept:  # noqa: PT012
        patch.setattr(session_of(kv), "call_all", interrupted)
        write(kv.bucket("flags"))
    assert flags.get("k") == 1
    assert kept.traceback  # it has kept the call's generator alive


def test_a_write_that_is_cancelled_is_seen_at_once(ring, kv, monkeypatch):
    flags = copied(ring, kv, "k")
    mute_watches(monkeypatch)

    async def cancel_a_put():
        put = asyncio.create_task(kv.asynchronous.bucket("flags").put("k", 1))
        await asyncio.sleep(0)
        ring.advance(0.05)
        put.cancel()
        await asyncio.wait([put])
        assert put.cancelled()

    asyncio.run(cancel_a_put())
    assert flags.get("k") == 1


def test_a_read_that_began_before_an_own_write_does_not_clear_it(ring, kv, monkeypatch):
    flags = copied(ring, kv, "k")
    mute_watches(monkeypatch)
    flags.extend("k", 1)
    call = session_of(kv).call

    def overtaken(request):
        reply = call(request)
        monkeypatch.setattr(session_of(kv), "call", call)
        flags.put("k", 1)
        return reply

    monkeypatch.setattr(session_of(kv), "call", overtaken)
    assert [flags.get("k"), flags.get("k")] == [None, 1]


READS = {
    "read": lambda flags: flags.read("k").value,
    "QUORUM": lambda flags: flags.get("k", consistency="QUORUM"),
    "ONE": lambda flags: flags.get("k", consistency="ONE"),
    "batch_get": lambda flags: flags.batch_get(["k"])["k"],
    "items": lambda flags: dict(flags.items())["k"],
}


@pytest.mark.sampled
@pytest.mark.parametrize("read", READS)
def test_other_reads_ask_the_ring_and_the_copy_does_not_go_back_behind_them(
    ring, kv, read, monkeypatch
):
    ring[0].bucket("flags").put("k", 1, consistency="ALL")
    flags = copied(ring, kv, "k")
    assert READS[read](flags) == 1
    assert hit(ring, flags, "k") == 1
    mute_watches(monkeypatch)
    ring[0].bucket("flags").put("k", 2, consistency="ALL")
    assert hit(ring, flags, "k") == 1
    assert READS[read](flags) == 2
    assert [flags.get("k"), flags.get("k")] == [2, 2]


@pytest.mark.parametrize("is_acknowledged", [True, False])
def test_a_get_goes_back_only_behind_a_write_without_a_majority(is_acknowledged, monkeypatch):
    """Without a usable copy, a get is a quorum read. A busy member skips its read repair."""
    with Ring(3, read_lease=0) as ring:
        writer, reader, third = ring
        writer.bucket("flags").put("k", "old", consistency="ALL")
        for node in ring:
            core = session_of(node).process.core
            monkeypatch.setattr(core.anti_entropy.responder, "on_question", lambda *_: [])
        for module in ("coordinator.get", "extensions.polls.watch.keys"):
            monkeypatch.setattr(f"dynamokv.protocol.{module}.repair", lambda *_: [])
        for node in [reader] if is_acknowledged else [reader, third]:
            core = session_of(node).process.core
            for handlers in core.router.tables:
                handlers[Replicate] = lambda *_: []
        with contextlib.nullcontext() if is_acknowledged else pytest.raises(dynamokv.Indeterminate):
            writer.bucket("flags").put("k", "new", timeout=0.05)
        flags = reader.bucket("flags", max_stale=1.0)
        assert any(flags.get("k", consistency="QUORUM") == "new" for _ in range(4))
        ring.partition([writer], [reader, third])
        assert flags.get("k") == ("new" if is_acknowledged else "old")


@pytest.mark.slow
@pytest.mark.parametrize("deleter", [0, 1], ids=["another process", "own"])
def test_a_deleted_value_does_not_return_after_its_tombstone_is_collected(deleter, monkeypatch):
    """A read found no record, which any copy seemed to include: the next get showed the value."""
    with Ring(3, tombstone_grace=1.0) as ring:
        ring[0].bucket("flags").put("k", "old", consistency="ALL")
        flags = copied(ring, ring[1], "k", max_stale=600)
        mute_watches(monkeypatch)
        ring[deleter].bucket("flags").delete("k")
        ring.advance(60)
        assert flags.get("k", consistency="QUORUM") is None
        assert [flags.get("k"), flags.get("k")] == [None, None]


def test_a_slow_get_does_not_make_later_gets_go_back(ring, kv, monkeypatch):
    """Its answer is held up, as by lost packets, while another get returns a newer value."""
    flags, call = copied(ring, kv, "k"), session_of(kv).call
    flags.put("k", "old")
    ring.advance(0.1)
    mute_watches(monkeypatch)

    def overtaken(request):
        reply = call(request)
        monkeypatch.setattr(session_of(kv), "call", call)
        ring[0].bucket("flags").put("k", "new")
        assert flags.get("k") == "new"
        return reply

    monkeypatch.setattr(session_of(kv), "call", overtaken)
    assert [flags.get("k") for _ in range(3)] == ["old", "new", "new"]


def test_the_copy_of_a_missing_key_is_used_once_the_key_is_created(ring, kv):
    flags = copied(ring, kv, "k")
    ring[0].bucket("flags").put("k", 1)
    ring.advance(0.05)
    assert hit(ring, flags, "k") == 1


def test_the_mapping_calls_use_the_copy(ring, kv):
    kv.bucket("flags").put("k", None)
    flags = copied(ring, kv, "k", "absent")
    began = ring.seconds
    assert ("k" in flags, "absent" in flags, flags["k"]) == (True, False, None)
    with pytest.raises(KeyError):
        flags["absent"]
    assert ring.seconds == began


@pytest.mark.sampled
def test_a_copy_expires_with_its_value(ring, kv):
    kv.bucket("flags").put("k", [1], ttl=2)
    flags = copied(ring, kv, "k")
    assert hit(ring, flags, "k") == [1]
    ring.advance(2)
    assert hit(ring, flags, "k", "expired") == "expired"
    assert "k" not in flags


def spoil(value):
    """Empty each container in a value."""
    if isinstance(value, (dict, list, tuple)):
        for item in value.values() if isinstance(value, dict) else value:
            spoil(item)
    if isinstance(value, (dict, list, set)):
        value.clear()


def test_a_caller_that_changes_a_value_does_not_change_the_copy(ring):
    kv = ring[1]
    values = {
        "nested": [{"on": [1, (2, [3])], 4: {5.0, b"6"}}, 2**70, None, True],
        "dated": [[datetime.date(2030, 1, 2)]],
        "flat": {"on": True},
        "tuple": (1, (2, {3})),
    }
    kv.bucket("flags").batch_put(values)
    flags = copied(ring, kv, *values)
    for key, value in [*values.items()] * 3:
        found = hit(ring, flags, key)
        assert repr(found) == repr(kv.bucket("flags").get(key))
        assert found == value
        spoil(found)


def test_each_bucket_resolves_the_siblings_of_a_copy_in_its_own_way(ring, kv):
    writer = ring[0].bucket("flags")
    context = writer.read("k").context
    writer.put("k", {1}, context=context)
    writer.put("k", {2}, context=context)
    assert hit(ring, copied(ring, kv, "k"), "k") == {2}
    assert hit(ring, copied(ring, kv, resolver="union"), "k") == {1, 2}
    flags, began = copied(ring, kv, resolver="keep_all"), ring.seconds
    with pytest.raises(dynamokv.SiblingsError) as siblings:
        flags.get("k")
    assert ring.seconds == began
    flags.put("k", {3}, context=siblings.value.context)
    assert flags.get("k") == {3}


def test_a_custom_serializer_decodes_at_each_hit():
    class Json:
        loaded = 0

        def dumps(self, value):
            return json.dumps(value).encode()

        def loads(self, data):
            self.loaded += 1
            return json.loads(data)

    serializer = Json()
    with Ring(3, serializer=serializer) as ring:
        ring[0].bucket("flags").put("k", 1)
        flags = copied(ring, ring[1], "k")
        assert [hit(ring, flags, "k"), hit(ring, flags, "k"), serializer.loaded] == [1, 1, 3]


def test_a_closed_or_restarted_process_has_no_copies(ring):
    flags = copied(ring, ring[1], "k", max_stale=60)
    ring[1].close()
    with pytest.raises(dynamokv.ClosedError):
        flags.get("k")
    assert not scope_of(flags).copies
    ring[0].bucket("flags").put("k", 1)
    ring.restart(ring[1])
    assert flags.get("k") == 1


@pytest.mark.slow
def test_a_copy_goes_on_while_each_member_restarts_and_one_joins(ring):
    writer, flags = ring.client().bucket("flags"), copied(ring, ring.client(), "k")
    for number, node in enumerate([*ring, None]):
        if node is None:
            ring.add()
        else:
            ring.crash(node)
            ring.restart(node)
        writer.put("k", number)
        ring.advance(1.0)
        assert flags.get("k") == number
        ring.advance(2.0)
        assert hit(ring, flags, "k") == number


def test_the_least_recently_used_copy_ends_with_its_watch():
    with Ring(3, local_copies_max=3) as ring:
        flags = copied(ring, ring[1], "a", "b", "c")
        hit(ring, flags, "a")
        copied(ring, ring[1], "d")
        hit(ring, flags, "c")
        copied(ring, ring[1], "e")
        ring.advance(2)
        assert (figures(ring[1])[2:], watched_rows(ring)) == ([3, 3], [3, 3, 3])
        assert [is_hit(ring, flags, key) for key in "cdeab"] == [True] * 3 + [False] * 2


def test_copies_are_bounded_by_bytes_and_a_large_value_evicts_no_others():
    with Ring(3, local_copies_bytes_max=2500) as ring:
        kv, writer = ring[1], ring[0].bucket("flags")
        writer.batch_put({"a": bytes(1000), "b": bytes(1000), "c": bytes(1000), "d": bytes(3000)})
        flags = copied(ring, kv, "a", "b", "c", "d")
        assert figures(kv)[2:] == [2, 2]
        assert 2000 < kv.metrics()["local_copies_bytes"] <= 2500
        writer.put("c", bytes(3000))
        ring.advance(0.1)
        assert [is_hit(ring, flags, key) for key in "bcd"] == [True, False, False]
        assert flags.get("c") == bytes(3000)


def test_a_limit_of_zero_turns_copies_off():
    with Ring(3, local_copies_max=0) as ring:
        assert not is_hit(ring, copied(ring, ring[1], "k"), "k")
        assert figures(ring[1]) == [0, 2, 0, 0]


@pytest.mark.slow
def test_a_scan_starts_few_watches_and_spares_the_copies_in_use(monkeypatch):
    monkeypatch.setattr(cache, "EVICTIONS_PER_SECOND", 5)
    with Ring(3, local_copies_max=20) as ring:
        kv = ring[1]
        flags, began = copied(ring, kv, "hot"), ring.seconds
        for number in range(300):
            flags.get(f"scan {number}")
            if number in (10, 20, 299):
                hit(ring, flags, "hot")
        started = session_of(kv).parts()[cache.WatchedKeys].subscriptions._last_handle
        assert started <= 20 + 6 * math.ceil(ring.seconds - began)
        ring.advance(1)
        assert figures(kv)[2:] == [20, 20]
        assert len(session_of(kv).parts()[Copies]._copies) == 20


def test_the_watches_of_many_gets_begin_together(ring):
    kv = ring[1]
    flags = copied(ring, kv, *map(str, range(100)))
    assert all(is_hit(ring, flags, str(number)) for number in range(100))
    assert session_of(kv).parts()[cache.WatchedKeys].subscriptions._poller._number < 25


def test_failed_reads_leave_no_copies(ring):
    ring.partition([ring[1]], [ring[0], ring[2]])
    with pytest.raises(dynamokv.QuorumError):
        ring[1].bucket("flags", max_stale=1, timeout=0.1).get("k")
    ring.advance(0.1)
    assert not session_of(ring[1]).parts()[Copies]._copies


def test_a_watch_over_a_rate_limit_is_not_asked_for_at_every_get(ring, caplog):
    kv = ring[1]
    kv.limit_rate("10/s burst 0.1s")
    flags = kv.bucket("flags", max_stale=1)
    with caplog.at_level(logging.WARNING, "dynamokv.copies"):
        for _ in range(15):
            assert flags.get("k", 0) == 0
            ring.advance(0.2)
    assert kv.metrics()["counters"]["rate_limited"] == 2
    assert len(caplog.records) == 1
    kv.limit_rate(None)
    ring.advance(cache.OVERLOADED_SECONDS)
    hit(ring, copied(ring, kv, "k"), "k")


@pytest.mark.sampled
@pytest.mark.parametrize("bad", [0, -1, 0.01, math.nan, math.inf, True, "1", [1]])
def test_a_bad_max_stale_is_refused(bad):
    with Ring(1) as ring:
        for kv in (ring[0], ring[0].asynchronous):
            with pytest.raises(dynamokv.UsageError, match="max_stale must be a finite number"):
                kv.bucket("flags", max_stale=bad)


def test_an_atomic_bucket_refuses_max_stale(ring):
    for kv in (ring[0], ring[0].asynchronous):
        with pytest.raises(dynamokv.UsageError, match="an atomic bucket has no max_stale"):
            kv.atomic("counts", max_stale=1)


def test_a_hit_checks_its_arguments_like_any_get(ring):
    flags = copied(ring, ring[1], "k")
    with pytest.raises(dynamokv.UsageError, match="timeout must be"):
        flags.get("k", timeout=-1)
    for key in (["k"], "", "\ud800", "k" * 2000):
        with pytest.raises((dynamokv.InvalidKey, dynamokv.KeyTooLarge)):
            flags.get(key)


def test_max_stale_is_kept_by_the_blocking_view(ring):
    copied(ring, ring[1], "k")
    hit(ring, ring[1].asynchronous.bucket("flags", max_stale=1).blocking, "k")
