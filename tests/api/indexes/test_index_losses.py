"""A stored index is complete, or says that it is not: after a loss, and after its drop."""

import pytest

from dynamokv import Index, IndexNotReady, UniqueViolation, UsageError
from dynamokv.api.atomic import bucket_catalog, fences
from dynamokv.api.atomic.bucket_catalog import BucketCatalog
from dynamokv.records.keys import partition_of
from dynamokv.testing import Ring
from tests.api.indexes.test_indexed_writes import Operator
from tests.support.handles import scope_of
from tests.support.indexed import put_as_declared

EMAIL = Index("email", field="email", unique=True)
LOWER = Index("email", lambda user: user["email"].lower(), unique=True)
USERS = {f"u{at}": {"email": f"{at}@x"} for at in range(24)}

pytestmark = pytest.mark.slow


@pytest.fixture
def ring():
    with Ring(3, partitions=8) as ring:
        yield ring


def holders(users, email):
    return [it.key for it in users.query("email", email, timeout=0.5)]


def lose(ring, *, catalog):
    """Give up the owners of the catalog of "users", or the three other members."""
    name = bucket_catalog.catalog_name(scope_of(ring[0].atomic("users")))
    known = ring[0].session.running().state.ring
    owners = known.owners[partition_of(known.locate(name)[0])]
    lost = [it for it in ring if (it.session.running().state.node_id in owners) == catalog]
    survivor = next(it for it in ring if it not in lost)
    for it in lost:
        ring.crash(it)
    ring.advance(15)
    survivor.recover([it.address for it in lost], accept_loss=True)


@pytest.fixture
def users():
    """Those of a running client, which has written and queried them in a ring of six."""
    with Ring(6, partitions=16) as ring:
        users = ring.client().atomic("users")
        users.create_index(EMAIL)
        users.batch_put(USERS).raise_for_errors()
        assert holders(users, "1@x") == ["u1"]
        yield ring, users


@pytest.mark.parametrize("writes_first", [False, True])
def test_a_loss_sends_an_index_back_to_building(users, writes_first):
    ring, users = users
    lose(ring, catalog=False)
    if writes_first:
        with pytest.raises(IndexNotReady, match=r"no new value.*create_index"):
            users["new"] = {"email": "new@x"}
        users["new"] = {"email": None}
        del users["new"]
    with pytest.raises(IndexNotReady, match="create_index"):
        holders(users, "1@x")
    assert [it.state for it in users.indexes()] == ["building"]
    assert users.create_index(EMAIL).missing
    assert all(holders(users, user["email"]) == [key] for key, user in users.items())


@pytest.mark.parametrize("is_wanted", [False, True])
def test_both_cures_of_a_lost_catalog_cure(users, is_wanted):
    ring, users = users
    lose(ring, catalog=True)
    with pytest.raises(UsageError, match=r"create_index.*drop_index"):
        users["new"] = {"email": "new@x"}
    with pytest.raises(IndexNotReady):
        holders(ring.client().atomic("users", indexes=[EMAIL]), "1@x")
    users.create_index(EMAIL) if is_wanted else users.drop_index("email")
    users["new"] = {"email": "new@x"}
    assert not is_wanted or holders(users, "new@x") == ["new"]


def test_a_declared_index_answers_nothing_when_a_lost_catalog_is_begun_again(users):
    ring, users = users
    lose(ring, catalog=True)
    users.create_index(Index("city", field="city"))
    declaring = ring.client().atomic("users", indexes=[LOWER])
    with pytest.raises(IndexNotReady, match="create_index"):
        holders(declaring, "1@x")
    declaring.create_index(LOWER)
    assert all(holders(declaring, user["email"]) == [key] for key, user in users.items())


def test_two_rings_use_different_versions():
    versions = set()
    for seconds in 1, 100:
        with Ring(1, partitions=4) as ring:
            ring.advance(seconds)
            ring[0].atomic("users").create_index(EMAIL)
            versions.add(ring[0].atomic("users").indexes()[0].created)
    assert len(versions) == 2


def test_a_handle_forgets_the_catalog_of_another_ring(ring):
    users = ring[0].atomic("users")
    users.create_index(EMAIL)
    users["a"] = {"email": "a@x"}
    catalogs = scope_of(users).catalogs
    [known] = catalogs.values()
    known.catalog, known.version, catalogs.topology = BucketCatalog(2**60), 2**60, "another"
    with pytest.raises(UniqueViolation):
        users["b"] = {"email": "a@x"}


def test_a_ready_index_without_a_fence_is_built_again(ring):
    users, operator = ring.client().atomic("users"), Operator(ring, "users")
    users.create_index(EMAIL)
    operator.fence(users.indexes()[0].created, fences.lift_fence)
    users["unkept"] = {"email": "a@x"}
    assert users.create_index(EMAIL).missing == 1
    with pytest.raises(UniqueViolation):
        users["b"] = {"email": "a@x"}


def test_items_that_a_function_has_left_out_get_another_try(ring):
    ring[0].atomic("users").batch_put(USERS)
    broken = Index("email", lambda user: user["mail"], unique=True)
    with pytest.raises(IndexNotReady, match="24 of the items"):
        ring[0].atomic("users").create_index(broken)
    users = ring.client().atomic("users", indexes=[LOWER])
    users["u1"] = USERS["u1"]
    assert users.create_index(LOWER) == (24, 23, 0, [])
    assert users.create_index(LOWER) == (0, 0, 0, [])


@pytest.mark.parametrize("is_running", [False, True])
def test_a_declaration_of_a_dropped_name_writes_nothing_and_answers_nothing(ring, is_running):
    users = ring.client().atomic("users", indexes=[LOWER])
    users.create_index(LOWER)
    users["a"] = {"email": "a@x"}
    ring[0].atomic("users").drop_index("email")
    store = ring.client()
    users = users if is_running else store.atomic("users", indexes=[LOWER])
    users.batch_put({"b": {"email": "b@x"}, "c": {"email": "b@x"}}).raise_for_errors()
    store = ring.client()
    declaring = store.atomic("users", indexes=[LOWER])
    store.transact(lambda tx: tx[declaring].put("d", {"email": "d@x"}))
    assert (Operator(ring, "users").entries("email"), users.indexes()) == (0, [])
    with pytest.raises(IndexNotReady, match="dropped"):
        holders(users, "a@x")
    with pytest.raises(UsageError, match="dropped"):
        users.check_index("email", repair=True)


def test_a_drop_deletes_the_entries_of_a_name_that_the_last_release_has_forgotten(ring):
    operator, users = Operator(ring, "users"), ring[0].atomic("users", indexes=[LOWER])
    operator.change(lambda _: BucketCatalog(2))
    put_as_declared(ring[0], "users", LOWER, {"a": {"email": "a@x"}})
    assert (operator.entries("email"), users.drop_index("email")) == (1, False)
    assert operator.entries("email") == 0


def test_a_client_that_was_idle_for_the_whole_life_of_an_index_writes_no_entry(ring):
    """Its first write after the drop left an entry, which outlived the item."""
    idle, users = (ring.client().atomic("users", indexes=[LOWER]) for _ in range(2))
    with pytest.raises(IndexNotReady):
        idle["ada"] = {"email": "ada@x"}
    users.create_index(LOWER)
    users.drop_index("email")
    idle["bob"] = {"email": "bob@x"}
    assert not [*ring[0].atomic("dynamokv.indexes").partition_keys()]


def test_duplicates_among_the_items_that_were_left_out_are_raised(ring):
    ring[0].atomic("users").batch_put({"a": {"email": "A@x"}, "b": {"email": "a@x"}})
    with pytest.raises(IndexNotReady):
        ring[0].atomic("users").create_index(Index("email", lambda it: it["mail"], unique=True))
    users = ring[0].atomic("users", indexes=[LOWER])
    with pytest.raises(UniqueViolation) as raised:
        users.create_index(LOWER)
    [(_, surplus)] = raised.value.duplicates
    del users[surplus]
    assert not users.create_index(LOWER).duplicates
