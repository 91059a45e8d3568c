"""A class relies on an index by fields only once it has read every item."""

import asyncio
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from enum import Enum
from typing import Annotated
from uuid import UUID

import pytest
from pydantic import AfterValidator, BaseModel, Field, field_validator, model_serializer

from dynamokv import Index, IndexNotReady, UniqueViolation, UsageError, sort_key
from dynamokv.api.atomic import bucket_catalog, calls
from dynamokv.api.indexes import class_proofs
from dynamokv.testing import Ring
from tests.support.handles import scope_of
from tests.support.indexed import indexed

EMAIL = Index("email", field="email", unique=True)
OTHERS = 150
"""More items than a first use samples."""


class User(BaseModel):
    email: str


class Lowered(BaseModel):
    email: Annotated[str, AfterValidator(str.lower)]


class LoweredByConfig(User, str_to_lower=True):
    pass


@dataclass
class LoweredAfterInit:
    email: str

    def __post_init__(self):
        self.email = self.email.lower()


@pytest.fixture
def ring():
    with Ring(1, partitions=2) as made:
        made[0].atomic("users", type=User).create_index(EMAIL)
        yield made


@pytest.fixture
def steps(monkeypatch):
    """The steps of all passes, which have 16 items each."""
    made, step = [], class_proofs.ClassProof._step
    monkeypatch.setattr(class_proofs, "STEP_ITEMS", 16)
    monkeypatch.setattr(class_proofs.ClassProof, "_step", lambda *it: made.append(it) or step(*it))
    return made


def users_of(ring, kind, **options):
    """The bucket, in a new process."""
    return ring.client(**options).atomic("users", type=kind)


def fill(ring, count=OTHERS):
    users_of(ring, User).batch_put({f"u{it}": User(email=f"{it}@x") for it in range(count)})


def found(users, email):
    return [it.key for it in users.query("email", email)]


def no_names(*_):
    yield 0.0
    return []


def no_sample(*_):
    yield 0.0
    return {}, {}


def readers(ring):
    return ring[0].atomic("dynamokv.builds")[sort_key("users", "email") + "readers"][3]


@pytest.mark.slow
@pytest.mark.parametrize("kind", [Lowered, LoweredByConfig, LoweredAfterInit])
def test_a_validator_that_changes_a_single_item_is_refused_until_a_rewrite(ring, steps, kind):
    """It passed a sample. Then a query missed that item, and its address was taken again."""
    fill(ring)
    last = [*ring[0].atomic("users").keys()][-2]
    users_of(ring, User)[last] = User(email="Zed@x")
    users = users_of(ring, kind)
    for call in (
        lambda: found(users, "zed@x"),
        lambda: users.put("eve", kind(email="zed@x")),
        lambda: users.create_index(EMAIL),
    ):
        with pytest.raises(UsageError, match=f"{last!r}.*rewrite"):
            call()
    assert users.rewrite() == 1
    assert found(users, "zed@x") == [last]
    with pytest.raises(UniqueViolation):
        users["eve"] = kind(email="zed@x")


@pytest.mark.parametrize("writer", [User, None])
@pytest.mark.parametrize("in_transaction", [False, True])
def test_what_another_writer_stores_after_the_pass_is_read_too(ring, writer, in_transaction):
    """The old class of a deploy, or a script, wrote an address that the new class then took."""
    kv = ring.client()
    old, new = kv.atomic("users", type=writer), users_of(ring, Lowered)

    def put(key, email):
        value = User(email=email) if writer else {"email": email}
        kv.transact(lambda tx: tx[old].put(key, value)) if in_transaction else old.put(key, value)

    put("ada", "ada@x")
    assert found(new, "ada@x") == ["ada"]
    new["kim"] = Lowered(email="kim@x")
    put("bob", "bob@x")
    assert found(new, "bob@x") == ["bob"]
    put("zed", "Zed@x")
    for call in lambda: found(new, "zed@x"), lambda: new.put("eve", Lowered(email="zed@x")):
        with pytest.raises(UsageError, match=r"'zed'.*rewrite"):
            call()
    new.rewrite()
    assert found(new, "zed@x") == ["zed"]


def test_a_query_learns_that_notes_were_turned_on(ring):
    new = users_of(ring, Lowered)
    for _ in range(2):
        assert not found(new, "zed@x")
    users_of(ring, User)["zed"] = User(email="Zed@x")
    with pytest.raises(UsageError, match="rewrite"):
        found(new, "zed@x")


def test_a_note_that_is_left_counts_after_notes_are_turned_off(ring, monkeypatch):
    monkeypatch.setattr(class_proofs, "NOTES_ON_MS", 5000)
    monkeypatch.setattr("dynamokv.api.indexes.class_admission.sample", no_sample)
    assert not found(users_of(ring, Lowered), "zed@x")
    users_of(ring, User)["zed"] = User(email="Zed@x")
    ring.advance(6)
    for _ in range(2):
        with pytest.raises(UsageError, match="rewrite"):
            found(users_of(ring, Lowered), "zed@x")
    assert not any(noted_ms for *_, noted_ms in readers(ring))


def test_a_reader_that_is_given_up_makes_its_pass_again(ring, monkeypatch):
    monkeypatch.setattr("dynamokv.api.indexes.class_admission.ABANDONED_MS", 5000)
    old, new = users_of(ring, User), users_of(ring, Lowered)
    assert not found(new, "zed@x")
    old["ada"] = User(email="ada@x")
    ring.advance(6)
    old["zed"] = User(email="Zed@x")
    assert len(readers(ring)) == 1
    with pytest.raises(UsageError, match="rewrite"):
        found(new, "zed@x")


def test_a_pass_does_not_count_after_a_loss(ring, steps):
    """The loss may have taken notes. A writer without a class has built the index again."""
    users = users_of(ring, Lowered)
    assert not found(users, "a")
    users._run(bucket_catalog.change(scope_of(users), lambda it: it.renewed(0)))
    users_of(ring, None).create_index(EMAIL)
    steps.clear()
    assert (found(users, "a"), len(steps)) == ([], 1)


class Account(User):
    plan: str


class WithDefault(User):
    plan: str = "free"


@pytest.mark.parametrize("is_earlier", [False, True])
def test_a_required_field_that_gains_a_default_is_proven(ring, is_earlier):
    """An item without the field was unreadable before, and then was missed by a query."""
    old = users_of(ring, Account)
    old.create_index(Index("plan", field="plan"))
    old["ada"] = Account(email="a", plan="free")
    new = users_of(ring, WithDefault)
    if not is_earlier:
        assert [it.key for it in new.query("plan", "free")] == ["ada"]
    users_of(ring, None)["bob"] = {"email": "b"}
    with pytest.raises(UsageError, match=r"'bob'.*rewrite"):
        [*new.query("plan", "free")]
    new.rewrite()
    assert [it.key for it in new.query("plan", "free")] == ["ada", "bob"]


class LoweredAccount(Lowered):
    plan: str


class LoweredWithDefault(Lowered):
    plan: str = "free"


@pytest.mark.parametrize("is_before_the_pass", [False, True])
def test_an_unreadable_item_is_checked_by_the_class_that_can_read_it(
    ring, monkeypatch, is_before_the_pass
):
    """Another field gained a default. Then a query missed the item, and its address was taken."""
    monkeypatch.setattr("dynamokv.api.indexes.class_admission.sample", no_sample)
    strict = users_of(ring, LoweredAccount)
    if not is_before_the_pass:
        strict.create_index(EMAIL)
    users_of(ring, User)["zed"] = User(email="Zed@x")
    strict.create_index(EMAIL)
    strict["ada"] = LoweredAccount(email="ada@x", plan="free")
    assert found(strict, "ada@x") == ["ada"]
    users = users_of(ring, LoweredWithDefault)
    eve = LoweredWithDefault(email="zed@x")
    for call in lambda: found(users, "zed@x"), lambda: users.put("eve", eve):
        with pytest.raises(UsageError, match=r"'zed'.*rewrite"):
            call()
    users.rewrite()
    assert found(users, "zed@x") == ["zed"]


def test_an_unreadable_item_is_checked_again_once_it_is_replaced(ring):
    users, plain = users_of(ring, LoweredAccount), users_of(ring, None)
    assert not found(users, "zed@x")
    plain["zed"] = {"email": "Zed@x"}
    assert not found(users, "zed@x")
    plain["zed"] = {"email": "Zed@x", "plan": "free"}
    with pytest.raises(UsageError, match="rewrite"):
        found(users, "zed@x")


def test_a_write_while_its_note_is_read_keeps_that_note(ring, monkeypatch):
    old, new = users_of(ring, User), users_of(ring, Lowered)
    assert not found(new, "zed@x")
    old["zed"] = User(email="zed@x")
    assert found(new, "zed@x") == ["zed"]
    old["zed"] = User(email="zed@y")
    check = class_proofs.ClassProof._check

    def check_and_write(*arguments):
        unread = yield from check(*arguments)
        yield from calls.write(scope_of(ring[0].atomic("users")), "zed", {"email": "Zed@x"})
        return unread

    with monkeypatch.context() as patches:
        patches.setattr(class_proofs.ClassProof, "_check", check_and_write)
        assert not found(new, "ada@x")
    with pytest.raises(UsageError, match="rewrite"):
        found(new, "zed@x")


def test_concurrent_queries_share_the_reading_of_notes(ring, monkeypatch):
    new = users_of(ring, Lowered)
    assert not found(new, "a")
    fill(ring, 2)
    assert not found(new, "a")
    made, read = [], class_proofs.ClassProof.read_notes
    monkeypatch.setattr(
        class_proofs.ClassProof, "read_notes", lambda *it: made.append(it) or read(*it)
    )

    async def queries():
        return await asyncio.gather(*(anext(new.asyncio.query("email", "1@x")) for _ in range(20)))

    assert [it.key for it in asyncio.run(queries())] == ["u1"] * 20
    assert 1 <= len(made) <= 2


def test_a_number_that_is_read_as_another_one_is_noticed(ring):
    prices = indexed(ring[0], "prices", [Index("i", field="n")], type=dict[str, float])
    ring[0].atomic("prices")["a"] = {"n": 1}
    assert [it.key for it in prices.query("i", 1)] == ["a"]
    ring[0].atomic("prices")["b"] = {"n": Decimal("1.00000000000000000001")}
    with pytest.raises(UsageError, match=r"'b'.*rewrite"):
        [*prices.query("i", 1)]


def test_an_enum_that_reads_an_unknown_value_as_a_member_is_noticed(ring):
    class Address(Enum):
        UNKNOWN = "unknown"

        @classmethod
        def _missing_(cls, _value):
            return cls.UNKNOWN

    users_of(ring, User)["ada"] = User(email="a")
    with pytest.raises(UsageError, match="rewrite"):
        found(users_of(ring, make_dataclass("Known", [("email", Address)])), Address.UNKNOWN)


class Grown(User):
    name: str = Field("", alias="Name")

    @field_validator("name")
    @classmethod
    def _tidy(cls, name):
        return name.strip()


def test_other_fields_and_plain_writers_need_neither_a_pass_nor_notes(ring, steps):
    users = users_of(ring, Grown)
    users["ada"] = Grown(email="a")
    users_of(ring, None)["bob"] = {"email": "b"}
    users.create_index(EMAIL)
    assert (found(users, "b"), steps) == (["bob"], [])
    assert [noted_ms for *_, noted_ms in readers(ring)] == [0]


def test_the_class_that_declares_a_copied_field_needs_no_pass(ring, steps):
    class Copying(User):
        @model_serializer(mode="wrap")
        def _with_uid(self, dump):
            return dump(self) | {"uid": UUID(self.email)}

    class Moved(BaseModel):
        uid: UUID

        @model_serializer(mode="wrap")
        def _with_email(self, dump):
            return dump(self) | {"email": str(self.uid)}

    copying = users_of(ring, Copying)
    copying["ada"] = Copying(email=str(UUID(int=1)))
    assert not steps
    copying.create_index(Index("uid", field="uid", unique=True))
    steps.clear()
    moved = users_of(ring, Moved)
    moved["bob"] = Moved(uid=UUID(int=2))
    assert ([it.key for it in moved.query("uid", UUID(int=1))], steps) == (["ada"], [])


@pytest.mark.slow
def test_a_pass_that_outlasts_a_request_is_refused_and_goes_on(ring, steps, monkeypatch):
    fill(ring, 100)
    step = class_proofs.ClassProof._step

    def slow_step(*arguments):
        yield 1.0
        return (yield from step(*arguments))

    monkeypatch.setattr(class_proofs.ClassProof, "_step", slow_step)
    steps.clear()
    users = users_of(ring, Lowered, timeout=3)
    with pytest.raises(IndexNotReady, match="create_index"):
        users["eve"] = Lowered(email="eve@x")
    users.update("u1", lambda it: it)  # it keeps its key
    users.create_index(EMAIL)
    users["eve"] = Lowered(email="eve@x")
    assert len(steps) == 7


@pytest.mark.slow
def test_the_writes_of_a_first_batch_share_one_pass(ring, steps):
    fill(ring, 20)
    users_of(ring, Lowered).batch_put({f"n{it}": Lowered(email=f"n{it}") for it in range(40)})
    assert len(steps) == 2


def test_a_creation_proves_its_class_before_the_index_is_ready(ring, steps):
    users = ring[0].atomic("others", type=Lowered)
    users["ada"] = Lowered(email="a")
    passed = []
    users.create_index(EMAIL, progress=lambda _: passed.append(len(steps)))
    assert passed[0] == len(steps) == 1


def with_body(body):
    def tidy(email):
        return body(email)

    return dict[str, Annotated[str, AfterValidator(tidy)]]


def test_a_validator_that_changes_under_its_name_is_sampled(ring):
    users_of(ring, with_body(str.strip))["zed"] = {"email": "Zed@x"}
    changed = users_of(ring, with_body(str.lower))
    for call in lambda: changed.put("eve", {"email": "zed@x"}), lambda: changed.create_index(EMAIL):
        with pytest.raises(UsageError, match="rewrite"):
            call()


def test_a_query_returns_no_value_that_does_not_match(ring):
    old, changed = (users_of(ring, with_body(it)) for it in (str.strip, str.lower))
    for _ in range(2):
        assert not found(changed, "Zed@x")
    old["zed"] = {"email": "Zed@x"}
    with pytest.raises(UsageError, match="rewrite"):
        found(changed, "Zed@x")


def test_an_item_that_has_failed_a_validator_is_in_all_later_samples(ring, monkeypatch):
    monkeypatch.setattr("dynamokv.api.indexes.index_samples._some_names", no_names)
    old, changed = (users_of(ring, with_body(it)) for it in (str.strip, str.lower))
    changed["ada"] = {"email": "ada@x"}
    old["zed"] = {"email": "Zed@x"}
    for call in (
        lambda: found(changed, "Zed@x"),
        lambda: found(changed, "zed@x"),
        lambda: changed.put("eve", {"email": "zed@x"}),
    ):
        with pytest.raises(UsageError, match="rewrite"):
            call()
    assert changed.rewrite() == 1
    assert found(changed, "zed@x") == ["zed"]


@pytest.mark.parametrize("function", [str.lower, lambda it: it if it.islower() else None])
def test_a_function_that_a_creation_has_refused_serves_no_request(ring, monkeypatch, function):
    old = indexed(ring[0], "names", [Index("i", lambda it: it, unique=True)])
    old.batch_put({str(it): f"name {it}" for it in range(5)})
    index = Index("i", function, unique=True)
    changed = ring.client().atomic("names", indexes=[index])
    monkeypatch.setattr("dynamokv.api.indexes.index_trials.SAMPLE_ITEMS", 1)
    changed["a"] = "ada"
    old[odd := [*old.keys()][-1]] = "Zed"
    for call in (
        lambda: changed.create_index(index),
        lambda: [*changed.query("i", "zed")],
        lambda: changed.put("eve", "zed"),
    ):
        with pytest.raises(UsageError, match="new name"):
            call()
    old[odd] = "zed"
    assert [it.key for it in changed.query("i", "zed")] == [odd]


def test_a_running_writer_without_a_class_learns_of_the_first_class(ring):
    plain = indexed(ring.client(), "devices", [EMAIL])
    plain["a"] = {"email": UUID(int=1)}
    ring[0].atomic("devices", type=dict[str, UUID])["b"] = {"email": UUID(int=2)}
    with pytest.raises(UsageError, match="convert the value"):
        plain["c"] = {"email": str(UUID(int=2))}


def test_a_changed_function_is_noticed_without_a_creation(ring):
    indexed(ring[0], "names", [Index("i", lambda it: it, unique=True)])["a"] = "Ada"
    changed = ring[0].atomic("names", indexes=[Index("i", lambda it: it.lower(), unique=True)])
    for call in lambda: changed.put("b", "ada"), lambda: [*changed.query("i", "ada")]:
        with pytest.raises(UsageError, match="new name"):
            call()


@pytest.mark.slow
@pytest.mark.parametrize("creates", [False, True])
def test_a_validator_that_changes_a_single_key_of_a_function_is_noticed(ring, monkeypatch, creates):
    monkeypatch.setattr("dynamokv.api.indexes.index_lifecycle.CREATION_SAMPLE_ITEMS", 1)
    monkeypatch.setattr("dynamokv.api.indexes.index_trials.SAMPLE_ITEMS", 1)
    index = Index("i", lambda it: it.email, unique=True)
    old = indexed(ring[0], "others", [index], type=User)
    old.batch_put({f"u{it}": User(email=f"{it}@x") for it in range(20)})
    old[[*old.keys()][-2]] = User(email="Zed@x")
    new = ring.client().atomic("others", type=Lowered, indexes=[index])
    with pytest.raises(UsageError, match="new name"):
        new.create_index(index) if creates else new.put("eve", Lowered(email="zed@x"))


def test_the_entry_of_an_expired_item_is_no_sign_of_a_changed_function(ring):
    index = Index("i", lambda it: it["email"], unique=True)
    users = indexed(ring[0], "expiring", [index])
    users.put("ada", {"email": "a@x"}, ttl=1)
    ring.advance(2)  # the entry outlives its item by some seconds
    users["ada"] = {"email": None}
    restarted = ring.client().atomic("expiring", indexes=[index])
    restarted["bob"] = {"email": "b@x"}
    assert [it.key for it in restarted.query("i", "b@x")] == ["bob"]


def test_a_drop_removes_the_readers_and_their_notes(ring):
    assert not found(users_of(ring, Lowered), "a")
    users_of(ring, User)["a"] = User(email="a")
    builds = ring[0].atomic("dynamokv.builds")
    assert builds.estimated_count() == 2
    users_of(ring, None).drop_index("email")
    assert builds.estimated_count() == 0
