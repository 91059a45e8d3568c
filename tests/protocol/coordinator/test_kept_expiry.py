"""An update and an extension of one key leave the later expiry, whichever an owner gets first."""

import asyncio

import pytest

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.coordinator.kept_expiry import ROUNDS_MAX
from dynamokv.records import record as records
from dynamokv.records.context import sealed_context
from dynamokv.testing import Ring
from dynamokv.wire import messages as m
from tests.protocol.coordinator.test_touch import LATER, SOON, expiring, expiry, the_same, touch
from tests.protocol.single_node import ELSE, NAME, NOW, SingleNode, of, put_request, reply, sent

READ = expiring(SOON)
EXTENDED = expiring(LATER)


def update(lone):
    """Its writer has read ``READ``."""
    key, _ = lone.state.ring.locate(NAME)
    token = sealed_context(records.context_bytes(READ), key, lone.state.ring.record.context_key)
    put = put_request(contexts=[token], expires_ms=SOON)._replace(keeps_expiry=True)
    return lone.step(e.Request(1, put))


def report(lone, effects, copy=b""):
    """An owner acknowledges the round that these effects have begun."""
    (peer, write), _ = sent(m.Replicate, effects).items()
    assert write.purpose is m.EXPIRY
    return lone.durable() + lone.receive(peer, m.Siblings(write.id, [copy]))


def held_expiries(lone):
    return [it.expires_ms for it in lone.held().versions]


@pytest.mark.parametrize(("own", "reported"), [(EXTENDED, b""), (READ, EXTENDED), (b"", EXTENDED)])
def test_an_update_takes_the_later_expiry_of_any_owner(own, reported):
    lone = SingleNode()
    if own:
        lone.hold(own)
    again = report(lone, update(lone), reported and records.without_values(reported))
    assert not of(e.Reply, again)
    assert type(reply(report(lone, again))) is m.PutDone
    assert held_expiries(lone) == [LATER]


@pytest.mark.parametrize(
    "copy", [b"", b"no record", expiring(LATER, time=NOW - 99), expiring(SOON - 1)]
)
def test_an_update_takes_no_expiry_of_an_older_value_and_none_that_is_earlier(copy):
    lone = SingleNode()
    lone.hold(READ)
    assert type(reply(report(lone, update(lone), copy))) is m.PutDone
    assert held_expiries(lone) == [SOON]


def test_a_touch_extends_the_versions_that_replace_its_own_but_not_for_ever():
    lone = SingleNode()
    lone.hold(READ)
    effects = the_same(lone, touch(lone))
    for number in range(ROUNDS_MAX):
        effects = report(lone, effects, expiring(SOON, time=NOW - 8 + number))
        assert lone.held().context == {ELSE: NOW - 8 + number}
    done = reply(report(lone, effects, expiring(SOON, time=NOW)))
    assert expiry(done.records[0]) == held_expiries(lone) == [LATER]


@pytest.mark.parametrize(
    ("held", "write", "reported"),
    [
        (EXTENDED, expiring(SOON, time=NOW), records.without_values(EXTENDED)),
        (expiring(SOON, time=NOW), EXTENDED, expiring(SOON, time=NOW)),
        (READ, expiring(SOON, time=NOW), None),
        (READ, EXTENDED, None),
    ],
)
def test_an_owner_reports_a_version_with_another_expiry(held, write, reported):
    lone = SingleNode()
    lone.hold(held)
    key, _ = lone.state.ring.locate(NAME)
    message = m.Replicate(7, lone.state.ring.version, 1000, [key], [write], m.EXPIRY)
    effects = lone.receive(lone.peers[0], message) + lone.durable()
    answers = [it.message for it in of(e.Send, effects) if it.message.id == 7]
    assert answers == [m.Siblings(7, [reported]) if reported else m.Replicated(7)]


@pytest.mark.slow
@pytest.mark.parametrize("regions", [None, ["a", "b", "b"]])
def test_concurrent_updates_keep_an_extension(regions):
    """Their new versions had the expiry that they had read, and the key ended with that."""

    async def race(key, updaters, extender, head_start):
        def carts(kv):
            return kv.asynchronous.bucket("carts", resolver="latest")

        calls = [asyncio.ensure_future(carts(it).update(key, abs)) for it in updaters]
        await asyncio.sleep(0)
        ring.advance(head_start)
        assert await carts(extender).extend(key, 3600)
        await asyncio.gather(*calls)

    with Ring(3, partitions=8, regions=regions) as ring:
        everyone = [*ring, ring.client(region=regions and "a")]
        for number in range(48):
            ring[0].bucket("carts").put(key := str(number), -1, ttl=30, consistency="ALL")
            updaters = [everyone[number % 4], everyone[number % 3]][: 1 + number % 2]
            asyncio.run(
                race(key, updaters, everyone[number // 4 % 4], 10.0 ** (number // 16 - 5) * 3)
            )
            entry = ring[0].bucket("carts").read(key)
            assert (entry.value, entry.ttl > 3000) == (1, True)
