"""Sets, ordered buckets and indexes. The size is in items, or for a put in indexes."""

from __future__ import annotations

from typing import Any, Final

from benchmarks.harness.calls import check
from benchmarks.workloads.features.redis_bucket import Command, flat, loads, write
from benchmarks.workloads.features.scene import THREADS, Play, Scene, cases, filled
from benchmarks.workloads.features.steps import Steps, listed, whole
from dynamokv import Index

PAGE: Final = 20
INDEXED_KEYS: Final = 4
PUTS_IN_A_ROW: Final = 3


class RedisSets:
    def __init__(self, redis: Any) -> None:
        self._redis, self.get, self.contains = redis, redis.smembers, redis.sismember

    def add(self, key: str, *items: str) -> Any:
        return write(self._redis, ("SADD", key, *items))

    def discard(self, key: str, *items: str) -> Any:
        return write(self._redis, ("SREM", key, *items))


def _sets(scene: Scene) -> Steps[tuple[Any, str]]:
    """The sets, and the key of one that is filled."""
    sets, key = RedisSets(scene.redis) if scene.redis else scene.kv.sets("sets"), scene.case.name
    if not (yield sets.get(key)):
        yield sets.add(key, *map(scene.shapes.word, range(scene.size)))
    return sets, key


def set_change(scene: Scene) -> Steps[Play]:
    """Adds and discards take turns, so the set keeps its size."""
    sets, key = yield _sets(scene)
    changes = (sets.add, sets.discard)
    return Play(lambda number: changes[number % 2](key, f"{scene.caller}{number // 2}"))


def set_contains(scene: Scene) -> Steps[Play]:
    sets, key = yield _sets(scene)
    item = scene.shapes.word(scene.size // 2)

    def ask(_: int) -> Steps[None]:
        check(bool((yield sets.contains(key, item))), True)

    def search(_: int) -> Steps[None]:
        check(item in (yield sets.get(key)), True)

    return Play(ask if hasattr(sets, "contains") else search)  # Release 0.9.0 has none.


def set_get(scene: Scene) -> Steps[Play]:
    sets, key = yield _sets(scene)
    return Play(lambda _: sets.get(key))


class RedisOrdered:
    """A sorted set of keys, and a hash with their values."""

    def __init__(self, redis: Any, name: str) -> None:
        self._redis, self._keys, self._values = redis, f"{name}:keys", f"{name}:values"

    def put(self, key: str, value: Any) -> Any:
        return self.batch_put({key: value})

    def batch_put(self, items: dict[str, Any]) -> Any:
        scored = [it for key in items for it in (0, key)]
        return write(
            self._redis, ("ZADD", self._keys, *scored), ("HSET", self._values, *flat(items))
        )

    def page(self, start: str, limit: int) -> Steps[list[Any]]:
        keys = yield self._redis.zrangebylex(self._keys, f"[{start}", "+", 0, limit)
        return list(map(loads, (yield self._redis.hmget(self._values, keys)))) if keys else []


def _ordered(scene: Scene) -> Steps[Any]:
    bucket = scene.bucket("ordered")
    items = RedisOrdered(scene.redis, bucket.prefix) if scene.redis else bucket.ordered("items")
    if len((yield _page(items, 0, scene.size))) < scene.size:
        yield whole(items.batch_put({f"{it:06}": scene.shapes.item for it in range(scene.size)}))
    return items


def _page(items: Any, first: int, limit: int) -> Any:
    if isinstance(items, RedisOrdered):
        return items.page(f"{first:06}", limit)
    return listed(items.items(start=f"{first:06}", limit=limit))


def ordered_put(scene: Scene) -> Steps[Play]:
    items = yield _ordered(scene)
    return Play(lambda number: items.put(f"{number % scene.size:06}", scene.shapes.item))


def ordered_page(scene: Scene) -> Steps[Play]:
    items = yield _ordered(scene)
    return Play(lambda number: _page(items, number * PAGE % scene.size, PAGE))


def ordered_range(scene: Scene) -> Steps[Play]:
    items = yield _ordered(scene)
    return Play(lambda _: _page(items, 0, scene.size))


def _indexed(scene: Scene, count: int, fields: list[str]) -> Steps[Any]:
    """A bucket whose items have "x" in the fields. Redis has a sorted set for each field."""
    bucket = yield filled(scene.atomic(), count, scene.shapes.item | dict.fromkeys(fields, "x"))
    entries = [it for number in range(count) for it in (0, f"x:k{number}")]
    for field in fields:
        if scene.redis:
            yield write(scene.redis, ("ZADD", bucket.prefix + field, *entries))
        else:
            yield bucket.create_index(Index(field, field=field))
    return bucket


def query(scene: Scene) -> Steps[Play]:
    bucket = yield _indexed(scene, scene.size, ["a"])

    def by_index(_: int) -> Steps[None]:
        check(len((yield listed(bucket.query("a", "x")))), scene.size)

    def by_sorted_set(_: int) -> Steps[None]:
        entries = yield scene.redis.zrangebylex(f"{bucket.prefix}a", "[x:", "(x;")
        check(len((yield bucket.batch_get([it[2:].decode() for it in entries]))), scene.size)

    return Play(by_sorted_set if scene.redis else by_index)


def _moving(scene: Scene, count: int) -> Steps[Any]:
    """A function that puts an item, and so moves its entry in each index."""
    fields = [f"f{it}" for it in range(scene.size)]
    bucket = yield _indexed(scene, count, fields)

    def put(key: str, number: int) -> Any:
        new = scene.shapes.item | dict.fromkeys(fields, f"{scene.caller}{number}")

        def commands(old: list[Any]) -> list[Command]:
            return [
                bucket.putting({key: new}),
                *(("ZREM", bucket.prefix + it, f"{old[0][it]}:{key}") for it in fields),
                *(("ZADD", bucket.prefix + it, 0, f"{new[it]}:{key}") for it in fields),
            ]

        return bucket.transact([key], commands) if scene.redis else bucket.put(key, new)

    return put


def indexed_put(scene: Scene) -> Steps[Play]:
    put = yield _moving(scene, INDEXED_KEYS)
    return Play(lambda number: put(f"k{number % INDEXED_KEYS}", number))


def indexed_puts_at_once(scene: Scene) -> Steps[Play]:
    """Each of 16 threads or tasks puts its own key."""
    put = yield _moving(scene, THREADS)

    def caller(key: str, number: int) -> Steps[None]:
        for step in range(PUTS_IN_A_ROW):
            yield put(key, number * PUTS_IN_A_ROW + step)

    return Play(
        lambda number: scene.together(caller(f"k{it}", number) for it in range(THREADS)),
        calls=THREADS * PUTS_IN_A_ROW,
    )


CASES: Final = (
    *cases("set-get", [10, 10_000], set_get, rereads=True, size_max=12_000),
    *cases("set-add", [10, 10_000], set_change, size_max=12_000),
    *cases("set-contains", [10, 10_000], set_contains, rereads=True, size_max=12_000),
    *cases("ordered-range atomic-ordered-range", [100, 10_000], ordered_range),
    *cases("ordered-put", [100, 10_000], ordered_put),
    *cases("ordered-page", [100, 10_000], ordered_page),
    *cases("indexed-put", [1, 3], indexed_put),
    *cases("concurrent-indexed-put", [1, 3], indexed_puts_at_once, in_mean=False),
    *cases("query", [10, 500], query),
)
