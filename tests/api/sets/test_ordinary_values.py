"""Sets and ordinary values share their keys, and a write of one kind never destroys the other."""

import asyncio

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing import calls
from dynamokv.records.set_values import SET_HEADER
from dynamokv.testing import Ring

PROFILE = {"city": "London"}
ROLES = {"admin", "editor"}

pytestmark = pytest.mark.slow


@pytest.fixture
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


@pytest.mark.parametrize("level", ["ONE", "QUORUM", "ALL", "SLOPPY_QUORUM"])
def test_a_put_over_a_set_is_refused(ring, level):
    """It destroyed the set, without an error."""
    client = ring.client()
    roles = client.sets("users", consistency="ALL")
    missing = client.bucket("users").read("ada").context
    roles.add("ada", *ROLES)
    for kv in (ring[0], client):
        users = kv.bucket("users", consistency=level)
        for context in (None, dynamokv.REPLACE_NOTHING, missing):
            with pytest.raises(dynamokv.UsageError, match=r"'ada'.* set.*delete"):
                users.put("ada", PROFILE, context=context)
        with pytest.raises(dynamokv.UsageError, match="set"):
            users["ada"] = PROFILE
    assert roles.get("ada") == ROLES


def test_puts_that_share_a_request_with_a_refused_one_are_written():
    async def main():
        async with dynamokv.AsyncNode(config=dynamokv.NodeConfig(partitions=8)) as kv:
            users = kv.bucket("users")
            await kv.sets("users").add("ada", *ROLES)
            puts = [users.put(key, key) for key in ("bob", "ada", "eve", "ada")]
            outcomes = await asyncio.gather(*puts, return_exceptions=True)
            assert [type(it) for it in outcomes] == [dynamokv.Receipt, dynamokv.UsageError] * 2
            assert [await users.get("bob"), await users.get("eve")] == ["bob", "eve"]
            assert await kv.sets("users").get("ada") == ROLES

    asyncio.run(main())


def test_a_batch_writes_its_other_keys(ring):
    users = ring[0].bucket("users")
    ring[0].sets("users", consistency="ALL").add("ada", *ROLES)
    with pytest.raises(dynamokv.DynamoKVError, match="set"):
        users.batch_put({"bob": 1, "ada": 2, "eve": 3}).raise_for_errors()
    assert (users["bob"], users["eve"], ring[0].sets("users").get("ada")) == (1, 3, ROLES)


@pytest.mark.parametrize("end", ["delete", "discard", "expiry"])
def test_a_set_that_has_ended_is_no_obstacle(ring, end):
    users, roles = ring[0].bucket("users"), ring[0].sets("users", consistency="ALL")
    roles.add("ada", "admin", ttl=5)
    if end == "delete":
        roles.delete("ada")
    elif end == "discard":
        roles.discard("ada", "admin")
    else:
        ring.advance(6)
    users["ada"] = PROFILE
    assert users["ada"] == PROFILE


def test_a_fallback_member_refuses_a_put_over_a_set_in_its_hints():
    with Ring(5, partitions=8, consistency="SLOPPY_QUORUM") as ring:
        kv, _ = others = [it for it in ring if it not in ring.owners("ada", bucket="users")]
        ring.partition(others)
        ring.advance(3)
        kv.sets("users").add("ada", *ROLES)
        with pytest.raises(dynamokv.UsageError, match="set"):
            kv.bucket("users")["ada"] = PROFILE
        ring.heal()
        kv.bucket("users").delete("ada")
        ring.advance(30)
        assert kv.sets("users").get("ada") == ROLES


@pytest.mark.parametrize("set_first", [True, False])
def test_both_kinds_survive_a_partition(ring, tmp_path, set_first):
    ring.partition([ring[0]])
    ring.advance(3)
    writes = [
        lambda: ring[0].sets("users").add("ada", *ROLES, consistency="ANY"),
        lambda: ring[1].bucket("users").put("ada", PROFILE),
    ]
    for write in writes if set_first else writes[::-1]:
        write()
        ring.advance(1)
    ring.heal()
    assert_both_stay(ring, tmp_path)


def assert_both_stay(ring, folder):
    """Also in a backup, and until the key is deleted."""
    ring.advance(10)
    users, roles = ring[0].bucket("users"), ring[0].sets("users")
    with pytest.raises(dynamokv.UsageError, match="set"):
        users["ada"] = PROFILE
    with pytest.raises(dynamokv.SerializationError, match="delete the key"):
        roles.add("ada", "owner")
    with pytest.raises(dynamokv.SerializationError, match="set"):
        users.update("ada", dict, resolver="latest")
    assert (users["ada"], roles.get("ada")) == (PROFILE, ROLES)
    backup.create(ring[0], folder)
    users.delete("ada")
    assert (users.get("ada"), roles.get("ada")) == (None, ROLES)
    roles.delete("ada")
    backup.restore(ring[0], folder)
    assert (users["ada"], roles.get("ada")) == (PROFILE, ROLES)


def test_a_restore_may_overwrite_a_set(ring, tmp_path):
    users = ring[0].bucket("users")
    users["ada"] = PROFILE
    backup.create(ring[0], tmp_path)
    users.delete("ada")
    ring[0].sets("users").add("ada", *ROLES)
    backup.restore(ring[0], tmp_path, overwrite=True)
    assert users.read("ada").values == [PROFILE]


@pytest.mark.parametrize("resolver", ["latest", "union"])
@pytest.mark.parametrize("end", ["delete", "batch_delete", "clear"])
def test_ordinary_deletes_leave_a_set(ring, end, resolver):
    """They removed it."""
    users, roles = ring.client().bucket("users", resolver=resolver), ring[0].sets("users")
    roles.add("ada", *ROLES)
    users["bob"] = PROFILE
    if end == "delete":
        receipt = users.delete("ada")
        with pytest.raises(dynamokv.UsageError, match="set"):
            users.put("ada", PROFILE, context=receipt.context)
        users.delete("bob")
    elif end == "batch_delete":
        users.batch_delete(["ada", "bob"])
    else:
        users.clear()
    ring.advance(200)  # Tombstones are collected.
    assert ("bob" in users, dict(roles.items())) == (False, {"ada": ROLES})
    roles.discard("ada", "admin")
    assert roles.get("ada") == {"editor"}


@pytest.mark.parametrize("resolver", ["latest", "union"])
@pytest.mark.parametrize("level", ["ONE", "QUORUM", "SLOPPY_QUORUM"])
def test_a_clear_does_not_count_the_sets_that_it_leaves(ring, resolver, level):
    users = ring.client().bucket("users", resolver=resolver, consistency=level)
    ring[0].sets("users").add("ada", *ROLES)
    users["bob"] = PROFILE
    users.put("eve", PROFILE, ttl=1)
    ring.advance(2)
    assert [users.clear(), users.clear()] == [1, 0]


def test_a_delete_leaves_a_set_that_its_coordinator_has_missed(ring):
    ring.partition([ring[0]])
    ring.advance(3)
    ring[1].sets("users").add("ada", *ROLES)
    ring[0].bucket("users").delete("ada", consistency="ONE")
    ring.heal()
    ring[0].bucket("users").delete("ada")
    ring.advance(10)
    assert ring[0].sets("users").get("ada") == ROLES


def test_a_clear_leaves_more_sets_than_fit_into_a_message():
    with dynamokv.join(partitions=8) as kv, dynamokv.join(seeds=[kv.address], partitions=8):
        for number in range(80):
            kv.sets("large").add(str(number), bytes(400_000))
        kv.bucket("large").clear()
        assert len([*kv.sets("large")]) == 80


def test_a_malformed_set_can_be_deleted(ring):
    sets = ring[0].sets("users")
    internals = Internals(ring[0].bucket("users"))
    scope = internals.scope
    request = calls.writing(scope).request([scope.name("ada")], [SET_HEADER], [])
    internals.run(calls.write(scope, request.names, request))
    with pytest.raises(dynamokv.SerializationError, match=r"sets\(name\).delete"):
        sets.get("ada")
    sets.delete("ada")
    assert sets.get("ada") == set()


def test_a_put_succeeds_after_the_named_delete_at_an_owner_that_has_missed_one(ring):
    ring[1].sets("users", consistency="ALL").add("ada", *ROLES)
    ring.partition([ring[0]])
    ring.advance(3)
    ring[1].sets("users").delete("ada")
    with pytest.raises(dynamokv.UsageError, match="consistency='ALL'"):
        ring[0].bucket("users").put("ada", PROFILE, consistency="ONE")
    ring.heal()
    ring[1].sets("users").delete("ada", consistency="ALL")
    ring[0].bucket("users")["ada"] = PROFILE
    assert ring[2].bucket("users")["ada"] == PROFILE
