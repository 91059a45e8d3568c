"""Release 0.6.0 meets transactions: it serves beside them, or refuses, but misreads nothing."""

import json
import subprocess
import sys

import pytest

import dynamokv
from dynamokv import backup
from tests.support.dead_callers import AFTER, BEFORE, abandon_transfer
from tests.upgrade.test_previous_release import RELEASE_0_6, SMALL
from tests.upgrade.test_under_load import Ring
from tests.waiting import SECONDS, until

pytestmark = [
    pytest.mark.program,
    pytest.mark.parametrize("old_source", [RELEASE_0_6], indirect=True),
]

CALLS = """
import io, json, sys
import dynamokv
from dynamokv import backup
from dynamokv.backup import pace

pace.RETRY_SECONDS = 0
function, options, place, calls = json.loads(sys.argv[1])
with getattr(dynamokv, function)(**options) as kv:
    bank, seen = kv.atomic("bank"), {}
    for call in calls:
        try:
            seen[call] = eval(call)
        except dynamokv.DynamoKVError as error:
            seen[call] = type(error).__name__
print(json.dumps(seen, default=repr))
"""

COPIES = ["backup.create(kv, place).keys", "backup.export_to(kv, io.BytesIO())"]


def test_transactions_begin_after_the_last_member_and_end_the_way_back(old_release, tmp_path):
    with Ring(old_release, tmp_path, 3, **SMALL) as ring:
        kv, bank = ring.client, ring.client.atomic("bank")

        def transfer(tx):
            return tx[bank].decr("ada"), tx[bank].incr("bob")

        for number in range(3):
            with pytest.raises(dynamokv.UpgradeRequired):
                kv.transact(transfer, timeout=SECONDS)
            with pytest.raises(dynamokv.UpgradeRequired):
                bank.ordered("log").add("first", 1)
            ring.restart_under_load(number)
        with ring.under_load():
            assert kv.transact(transfer, timeout=SECONDS) == (-1, 1)
            assert bank.ordered("log").add("first", 1)
        assert ring.old_client.atomic("bank").incr("bob", timeout=SECONDS) == 2
        ring.stop(0)
        with pytest.raises(AssertionError, match="format 1 to 5, not 6"):
            ring.start(0, old_release)
        ring.start(0)
        assert kv.transact(transfer, timeout=SECONDS) == (-2, 3)
        ring.check()


@pytest.fixture
def kv(tmp_path):
    with dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a", shared=True, partitions=4) as kv:
        kv.atomic("bank").batch_put(BEFORE).raise_for_errors()
        yield kv


@pytest.fixture(params=["client", "worker"])
def how(request, kv, tmp_path):
    """The function that opens a handle of that ring, and its options."""
    if request.param == "client":
        return "connect", {"nodes": [kv.address]}
    return "join", {"data_dir": str(tmp_path / "a"), "shared": True, "partitions": 4}


@pytest.fixture
def old_calls(how, old_release, tmp_path):
    """Evaluates calls in the old release. Returns the result of each, or its error's name."""
    return lambda calls: old_release.run(CALLS, json.dumps([*how, str(tmp_path / "old"), calls]))


def test_an_old_process_never_takes_an_intent_for_a_value(kv, old_calls):
    assert old_calls(COPIES) == dict.fromkeys(COPIES, 2)
    abandon_transfer(kv, kv.atomic("bank"), committed=True)
    calls = [
        *(f"bank.{it}('bob')" for it in ("get", "read", "pop", "incr", "delete")),
        *(f"bank.{it}('eve', 1)" for it in ("put", "add", "expire")),
        "'eve' in bank",
        "bank.batch_get(['ada', 'bob']).raise_for_errors()",
        "dict(bank.items())",
        "bank.wait('bob', None, timeout=1)",
        *COPIES,
    ]
    assert old_calls(calls) == dict.fromkeys(calls, "Overloaded")
    assert dict(kv.atomic("bank").items()) == AFTER
    assert [*old_calls(["dict(bank.items())", *COPIES]).values()] == [AFTER, 2, 2]


def test_no_local_copy_of_an_old_process_answers_for_a_held_key(kv, how, old_release):
    old = getattr(old_release, how[0])(**how[1])
    bank = old.atomic("bank")
    until(lambda: bank.get("ada") and bank.explain("ada")["read"]["local"], "its reads are local")
    abandon_transfer(kv, kv.atomic("bank"), committed=True)
    for _ in range(50):
        with pytest.raises(AssertionError, match="Overloaded"):
            bank.get("ada")
    assert kv.atomic("bank")["ada"] == bank.get("ada") == AFTER["ada"]


def test_an_old_process_makes_no_copy_that_lacks_atomic_items(kv, old_calls):
    kv.atomic("bank").ordered("log")["first"] = 1
    seen = old_calls(["dict(bank.items())", *COPIES])
    assert [*seen.values()] == [BEFORE, "InvalidKey", "InvalidKey"]


def test_the_old_release_refuses_files_with_atomic_items(kv, old_source, tmp_path):
    kv.atomic("events").ordered("ada")["first"] = 1
    backup.create(kv, tmp_path / "restore")
    with (tmp_path / "import").open("wb") as file:
        backup.export_to(kv, file, bucket="events")
    with dynamokv.join("127.0.0.1:0", partitions=4) as other:
        for command, reason in (("restore", "version 4"), ("import", "'atomic'")):
            words = [sys.executable, "-m", "dynamokv", command, other.address, tmp_path / command]
            done = subprocess.run(words, cwd=old_source, check=False, capture_output=True)
            assert reason in done.stderr.decode()
        assert backup.create(other, tmp_path / "other").keys == 0
