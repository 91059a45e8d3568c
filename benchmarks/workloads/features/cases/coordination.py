"""Locks, transactions of so many keys, and messages and cached results of so many bytes."""

from __future__ import annotations

from typing import Any, Final

from benchmarks.workloads.features.redis_bucket import dumps, loads, write
from benchmarks.workloads.features.scene import Play, Scene, cases, filled, keys
from benchmarks.workloads.features.steps import Steps, play, play_async, whole

WAIT_SECONDS: Final = 30


def lock(scene: Scene) -> Play:
    """One call acquires and releases."""
    if scene.redis:
        held = scene.redis.lock(scene.caller, timeout=WAIT_SECONDS)
    else:
        held = scene.kv.lock(scene.caller)

    def call(_: int) -> Steps[None]:
        for change in (held.acquire, held.release):
            yield change()
            if scene.redis:
                yield scene.redis.wait(1, 0)

    return Play(call)


def transaction(scene: Scene) -> Steps[Play]:
    """It reads and increments all its keys."""
    bucket, names = (yield filled(scene.atomic(), scene.size, 0)), keys(scene.size)

    def commands(old: list[int]) -> list[Any]:
        return [bucket.putting({key: value + 1 for key, value in zip(names, old, strict=True)})]

    def change(tx: Any) -> Steps[None]:
        old = yield tx[bucket].batch_get(names)
        yield whole(tx[bucket].batch_put({key: old[key] + 1 for key in names}))

    async def in_task(tx: Any) -> None:
        await play_async(change(tx))

    def in_thread(tx: Any) -> None:
        play(change(tx))

    if scene.redis:
        return Play(lambda _: bucket.transact(names, commands))
    return Play(lambda _: scene.kv.transact(in_task if scene.is_async else in_thread))


def _subscribed(scene: Scene, channel: str) -> Steps[Any]:
    """A function whose step receives the next message of Redis."""
    feed = scene.redis.pubsub()
    yield feed.subscribe(channel)
    yield feed.get_message(timeout=WAIT_SECONDS)
    scene.at_end.append(feed.aclose if scene.is_async else feed.close)

    def receive() -> Steps[Any]:
        return loads((yield feed.get_message(timeout=WAIT_SECONDS))["data"])

    return receive


def _entered(scene: Scene, feed: Any) -> Steps[Any]:
    """The same for a watch or a subscription of dynamokv."""
    yield feed.__aenter__() if scene.is_async else feed.__enter__()
    scene.at_end.append(feed.close)
    return lambda: feed.get(timeout=WAIT_SECONDS)


def publish(scene: Scene) -> Steps[Play]:
    """The caller also receives the message."""
    name, value = f"{scene.case.name} {scene.caller}", scene.shapes.blob(scene.size)
    redis, kv = scene.redis, scene.kv
    receive = yield _subscribed(scene, name) if redis else _entered(scene, kv.subscribe(name))

    def call(_: int) -> Steps[None]:
        yield redis.publish(name, dumps(value)) if redis else kv.publish(name, value)
        yield receive()

    return Play(call)


def watch(scene: Scene) -> Steps[Play]:
    """The caller puts a key, and learns of that from its watch."""
    name, value = f"{scene.case.name} {scene.caller}", scene.shapes.blob(scene.size)
    redis, kv = scene.redis, scene.kv
    receive = yield _subscribed(scene, name) if redis else _entered(scene, kv.watch(name))
    if kv:
        yield receive()  # A watch begins with the present state.

    def call(_: int) -> Steps[None]:
        if redis:
            data = dumps(value)
            yield write(redis, ("SET", name, data), ("PUBLISH", name, data))
        else:
            yield kv.put(name, value)
        yield receive()

    return Play(call)


def _cached(scene: Scene) -> Any:
    name, value = f"{scene.case.name} {scene.caller}", scene.shapes.blob(scene.size)

    async def compute(number: int) -> bytes:
        return value

    if scene.kv:
        decorate = scene.kv.cached(ttl=3600, name=name)
        return decorate(compute if scene.is_async else lambda number: value)
    bucket = scene.bucket(name)

    def by_hand(number: int) -> Steps[None]:
        if (yield bucket.get(str(number))) is None:
            yield bucket.put(str(number), value)

    return by_hand


def cached_hit(scene: Scene) -> Steps[Play]:
    function = _cached(scene)
    yield function(0)
    return Play(lambda _: function(0))


def cached_miss(scene: Scene) -> Play:
    return Play(_cached(scene))


CASES: Final = (
    *cases("lock", [], lock),
    *cases("transaction", [2, 50], transaction, size_max=100),
    *cases("publish", [100, 100_000], publish),
    *cases("watch", [100, 100_000], watch),
    *cases("cached-hit", [100, 100_000], cached_hit, rereads=True),
    *cases("cached-miss", [100, 100_000], cached_miss),
)
