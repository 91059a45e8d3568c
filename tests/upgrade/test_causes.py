"""The causes of failures reach release 0.7.0, come from it, and pass through it."""

from itertools import count

import pytest

import dynamokv
from tests.support.dead_callers import AFTER, BEFORE, abandon_transfer
from tests.waiting import SECONDS, until

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", ["39f6115b"], indirect=True),
]


@pytest.fixture
def release(old_release):
    """``join`` or ``connect`` of the old or the new release. All handles end with the test."""

    def open(age, function, *arguments, **options):
        if age == "old":
            return getattr(old_release, function)(*arguments, **options)
        return old_release.enter_context(getattr(dynamokv, function)(*arguments, **options))

    return open


def abandon(kv, bucket):
    bank = kv.atomic(bucket)
    bank.batch_put(BEFORE).raise_for_errors()
    abandon_transfer(kv, bank, committed=True)
    assert bank.explain("ada")["held_by"]


@pytest.mark.parametrize("reader", ["old", "new"])
@pytest.mark.parametrize("member", ["old", "new"])
def test_a_client_frees_the_key_of_a_dead_transaction(release, member, reader):
    address = release(member, "join", "127.0.0.1:0", partitions=4).status()["address"]
    abandon(release("new", "connect", [address]), "bank")
    bank = release(reader, "connect", [address]).atomic("bank")
    assert bank.get("ada", timeout=SECONDS) == AFTER["ada"]


@pytest.mark.parametrize("reader", ["old", "new"])
@pytest.mark.parametrize(("owner", "relay"), [("old", "new"), ("new", "old")])
def test_a_worker_frees_it_through_a_member_that_is_no_owner(
    release, tmp_path, owner, relay, reader
):
    way_back = {"rollback_to": "0.7.0"} if owner == "new" else {}
    founder = release(owner, "join", "127.0.0.1:0", partitions=4, n=1, **way_back)
    address = founder.status()["address"]
    host = {"seeds": [address], "data_dir": str(tmp_path), "shared": True, "partitions": 4, "n": 1}
    member = release(relay, "join", **host)
    until(lambda: not member.status()["changes"], "the relay has its share")
    kv = release("new", "connect", [address])
    bucket = next(
        name
        for name in map(str, count())
        if [it["address"] for it in kv.atomic(name).explain("ada")["owners"]] == [address]
    )
    abandon(kv, bucket)
    bank = release(reader, "join", **host).atomic(bucket)
    assert bank.get("ada", timeout=SECONDS) == AFTER["ada"]
