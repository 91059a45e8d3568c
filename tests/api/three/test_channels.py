"""Channels over real sockets and threads."""

import asyncio
import os
import warnings
from concurrent.futures import ThreadPoolExecutor

import pytest

import dynamokv
from dynamokv import Message
from tests.api.shared_workers import runner, sharing


@pytest.mark.slow
def test_messages_of_concurrent_publishers_arrive_once_and_each_in_order(kv, members):
    def publish(at, store):
        for number in range(100):
            store.publish("numbers", [at, number])

    with ThreadPoolExecutor() as pool, kv.subscribe("numbers") as messages:
        publishing = pool.map(publish, range(4), [*members, kv])
        got = [messages.get(timeout=30) for _ in range(400)]
        list(publishing)
    for at in range(4):
        assert [it.value[1] for it in got if it.value[0] == at] == list(range(100))


def test_another_thread_ends_a_loop_by_closing_the_subscription(kv):
    with ThreadPoolExecutor() as pool:
        messages = kv.subscribe("quiet")
        rest = pool.submit(list, messages)
        messages.close()
        assert rest.result(30) == []


def test_closing_the_store_fails_its_subscriptions(members):
    with ThreadPoolExecutor() as pool:
        with dynamokv.from_url(f"dynamokv://{members[0].address}") as client:
            waiting = pool.submit(next, messages := client.subscribe("quiet"))
        with pytest.raises(dynamokv.ClosedError):
            waiting.result(30)
    messages.remove("quiet")  # as a handler does that cleans up


@pytest.mark.slow
def test_a_forked_child_subscribes_anew_and_is_a_publisher_of_its_own(members):
    with dynamokv.from_url(f"dynamokv://{members[0].address}") as kv, kv.subscribe("fork") as sub:
        kv.publish("fork", "parent")
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):
            pid = os.fork()
        if not pid:
            status = 1
            try:
                while (message := sub.get(timeout=0.05)) is None:
                    kv.publish("fork", "child")
                status = int(message != Message("child", "fork", missed=True))
            finally:
                os._exit(status)
        assert os.waitpid(pid, 0)[1] == 0
        assert [next(sub).value, next(sub).value] == ["parent", "child"]


@pytest.mark.slow
def test_a_cancelled_get_loses_nothing_and_threads_subscribe_too(members):
    async def run():
        async with (
            dynamokv.DistributedKVStore([members[0].address]) as kv,
            kv.subscribe("tasks") as messages,
        ):
            with await asyncio.to_thread(kv.blocking.subscribe, "tasks") as of_thread:
                for number in range(20):
                    getting = asyncio.create_task(messages.get())
                    await kv.publish("tasks", number)
                    if getting.cancel():
                        getting = messages.get(timeout=30)
                    assert (await getting).value == number
                assert await asyncio.to_thread(of_thread.get, 30) == Message(0, "tasks")

    asyncio.run(run())


@pytest.mark.slow
def test_workers_publish_and_subscribe_through_a_takeover(tmp_path):
    with sharing(3, data_dir=str(tmp_path)) as workers:
        running = runner(workers)
        workers.remove(running)
        subscriber, publisher = workers
        subscriber.ask("(messages := kv.subscribe('news')) and None")
        running.ask("kv.publish('news', 'before')")
        assert subscriber.ask("next(messages).value") == "before"
        running.kill()
        message = None
        while message is None:
            publisher.ask("kv.publish('news', 'after', timeout=30)")
            message = subscriber.ask("(it := messages.get(0.1)) and [it.value, it.missed]")
        assert message == ["after", True]
