"""A process whose member has left its ring serves on as a client."""

import asyncio
from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv.runtime.shared import directory, file_locks
from dynamokv.wire.messages.channels import Published
from tests.support.handles import runtime_of
from tests.waiting import SECONDS, until

QUICK = {"partitions": 8, "durability": "os", "request_timeout": SECONDS}


@pytest.fixture
def join():
    with ExitStack() as stack:
        yield lambda **settings: stack.enter_context(dynamokv.join(**QUICK, **settings))


@pytest.mark.slow
def test_every_kind_of_call_works_after_leaving(join):
    secret = dynamokv.new_secret()
    stays = join(secret=secret, engine="memory")
    goes = join(seeds=[stays.address], secret=secret, engine="memory")
    goes["before"] = 1
    with goes.watch("watched") as watch, goes.lock("held") as lock:
        assert not watch.get(SECONDS).exists
        goes.leave()
        goes["watched"] = 2
        assert watch.get(SECONDS).value == 2
        assert lock.held
    with goes.subscribe("news") as news:
        goes.publish("news", 3)
        assert news.get(SECONDS).value == 3
    assert goes.atomic("counters").incr("n") == 1
    assert dict(goes.items()) == dict(stays.items()) == {"before": 1, "watched": 2}
    assert goes.status()["state"] == "left"


@pytest.mark.slow
def test_a_message_that_it_has_lost_as_a_member_is_marked_on_its_next_one(join, monkeypatch):
    """Its client was a new publisher, whose first message followed none."""
    stays = join()
    goes = join(seeds=[stays.address])
    with stays.subscribe("news") as news, monkeypatch.context() as patch:
        for member in (stays, goes):
            publisher = runtime_of(member).core.polls.publisher
            patch.setattr(publisher, "_fan_out", lambda _: Published(0))
        goes.publish("news", "lost")
        patch.undo()
        goes.leave()
        stays.publish("news", "takes the mark of the move")
        assert news.get(SECONDS).value != "lost"
        goes.publish("news", "next")
        assert news.get(SECONDS) == dynamokv.Message("next", "news", missed=True)


@pytest.mark.slow
def test_it_follows_a_ring_whose_members_are_all_new(join):
    first = join(n=1)
    goes = join(n=1, seeds=[first.address])
    goes.leave()
    values = {f"{number}": number for number in range(40)}
    goes.batch_put(values).raise_for_errors()
    later = [join(n=1, seeds=[first.address]) for _ in range(2)]
    assert dict(goes.batch_get(list(values))) == values
    first.leave()
    assert dict(goes.batch_get(list(values))) == values
    first.close()

    async def count():
        return await asyncio.gather(*(goes.asyncio.atomic().incr(key) for key in values))

    assert asyncio.run(count()) == [1] * len(values)
    assert {it["address"] for it in goes.status()["members"].values()} >= {
        member.address for member in later
    }
    assert goes.metrics()


def test_a_worker_that_starts_does_not_erase_that_the_member_has_left(tmp_path, monkeypatch):
    config = dynamokv.NodeConfig(shared=True, data_dir=tmp_path)
    first, started, open_private = directory.SharedDirectory(config), [], file_locks.open_private

    def open_and_start_another(path, flags):
        descriptor = open_private(path, flags)
        monkeypatch.undo()
        started.append(directory.SharedDirectory(config))
        return descriptor

    monkeypatch.setattr(file_locks, "open_private", open_and_start_another)
    assert first.lock_if_left(knows=True)
    assert started[0].lock_if_left()
    for it in (first, *started):
        it.leave()


@pytest.mark.slow
def test_all_workers_serve_also_after_the_one_that_ran_the_member_has_ended(join, tmp_path):
    stays = join()
    host = {"seeds": [stays.address], "shared": True, "data_dir": tmp_path}
    first, second = join(**host), join(**host)
    stays["session"] = "logged in"
    with dynamokv.connect([stays.address]) as operator:
        operator.leave(first.address)
    until(lambda: first.status()["state"] == "left", "it learns of that")
    assert first["session"] == second["session"] == "logged in"
    third = join(**host)
    first.close()
    assert second.atomic().incr("n") == 1
    second.close()
    assert third.atomic().incr("n") == 2
    assert third.status()["state"] == "left"
    assert len(stays.status()["members"]) == 1
    third.close()
    with pytest.raises(dynamokv.JoinRefused, match="aside and keep"):
        join(**host)
