"""Waiting for a lock in a ring that still has a member without watches."""

import threading

import pytest

import dynamokv
from dynamokv.api.locks.waiters import Waiters
from tests.waiting import SECONDS

pytestmark = pytest.mark.program


def test_a_waiter_gets_the_lock_by_polling_and_logs_nothing(old_release, caplog, monkeypatch):
    old = old_release.join("127.0.0.1:0")
    [address] = [member["address"] for member in old.status()["members"].values()]
    with dynamokv.join(seeds=[address]) as member, dynamokv.connect([address]) as client:
        on_error, held, refusals = Waiters.on_error, member.lock("job"), []

        def release_once_refused(waiters, error):
            on_error(waiters, error)
            refusals.append(type(error))
            threading.Thread(target=held.release).start()

        monkeypatch.setattr(Waiters, "on_error", release_once_refused)
        held.acquire()
        waiter = client.lock("job")
        assert waiter.acquire(timeout=SECONDS)
        waiter.release()
        assert refusals == [dynamokv.UpgradeRequired]
        assert not [record for record in caplog.records if record.name == "dynamokv.locks"]
