"""Reads and writes of one key. The size is in bytes, fields of a dict, or nested objects."""

from __future__ import annotations

import dataclasses
from typing import Any, Final

import pydantic

from benchmarks.workloads.features.redis_bucket import write
from benchmarks.workloads.features.scene import INTERFACES, Play, Scene, cases, filled, keys
from benchmarks.workloads.features.steps import Steps, whole

KEYS: Final = 16
UNREAD_IN_A_TURN: Final = 20
DELETES_IN_A_TURN: Final = 40


def _holding(scene: Scene) -> Steps[tuple[Any, list[str], Any]]:
    """A bucket, its keys, and their value, of the form that ends the feature's name."""
    form, size, shapes = scene.case.feature.rpartition("-")[2], scene.size, scene.shapes
    typed: dict[str, Any] = {}
    value: Any
    if form in ("dataclass", "pydantic"):
        make = _dataclass if form == "dataclass" else _model
        count = len(shapes.types)
        line = make("Line", dict(zip(shapes.fields(count), shapes.types, strict=True)))
        cart = typed["type"] = make("Cart", {"user": str, "lines": list[line]})  # type: ignore[valid-type]
        value = cart(user="ada", lines=[line(**shapes.fields(count, it)) for it in range(size)])
    else:
        value = shapes.blob(size) if form == "bytes" else shapes.fields(size)
    count = KEYS if size < 500_000 else 2
    return (yield filled(scene.bucket(**typed), count, value)), keys(count), value


def _dataclass(name: str, fields: dict[str, Any]) -> Any:
    return dataclasses.make_dataclass(name, fields.items())


def _model(name: str, fields: dict[str, Any]) -> Any:
    return pydantic.create_model(name, **fields)


def put(scene: Scene) -> Steps[Play]:
    bucket, names, value = yield _holding(scene)
    return Play(lambda number: bucket.put(names[number % len(names)], value))


def get(scene: Scene) -> Steps[Play]:
    bucket, names, _ = yield _holding(scene)
    return Play(lambda number: bucket.get(names[number % len(names)]))


def get_unread(scene: Scene) -> Steps[Play]:
    """No two calls of a store read the same key."""
    each = UNREAD_IN_A_TURN * scene.rounds
    bucket = yield filled(scene.bucket(), each * len(INTERFACES) + 1, scene.shapes.blob(scene.size))
    first = each * INTERFACES.index(scene.caller)
    return Play(lambda number: bucket.get(f"k{first + number}"))


def get_missing(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket(), KEYS, scene.shapes.item)
    return Play(lambda number: bucket.get(f"{scene.caller}{number}"))


def update(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket(), KEYS, scene.shapes.fields(scene.size))
    return Play(lambda number: bucket.update(f"k{number % KEYS}", lambda old: old | {"n": number}))


def update_typed(scene: Scene) -> Steps[Play]:
    bucket, names, _ = yield _holding(scene)

    def call(number: int) -> Any:
        key, user = names[number % len(names)], f"{scene.caller}{number}"
        return bucket.update(key, lambda old: dataclasses.replace(old, user=user))

    return Play(call)


def compare_and_set(scene: Scene) -> Steps[Play]:
    if scene.redis:
        return (yield from update(scene))
    bucket = yield filled(scene.bucket(), KEYS, scene.shapes.fields(scene.size))

    def call(number: int) -> Steps[None]:
        seen = yield bucket.read(key := f"k{number % KEYS}")
        yield bucket.compare_and_set(key, seen.value | {"n": number}, seen.version)

    return Play(call)


def delete(scene: Scene) -> Play:
    bucket, items = scene.bucket(), dict.fromkeys(keys(DELETES_IN_A_TURN), scene.shapes.item)
    return Play(
        lambda number: bucket.delete(f"k{number % len(items)}"),
        lambda: whole(bucket.batch_put(items)),
    )


def incr(scene: Scene) -> Play:
    bucket = scene.bucket()
    return Play(lambda _: bucket.incr("k"))


ONCE: Final = (
    "if redis.call('SET', KEYS[2], 1, 'NX', 'EX', 600) then redis.call('INCR', KEYS[1]) end"
)


def incr_once(scene: Scene) -> Play:
    """An increment with an idempotency key."""
    bucket, name = scene.bucket(), scene.case.name

    def call(number: int) -> Any:
        request = f"{scene.caller} {number}"
        if scene.redis:
            return write(scene.redis, ("EVAL", ONCE, 2, name, f"{name}:{request}"))
        return bucket.incr("k", request=request)

    return Play(call)


def counter_incr(scene: Scene) -> Play:
    counters = scene.bucket() if scene.redis else scene.kv.counters(scene.case.name)
    return Play(lambda _: counters.incr("k"))


def counter_get(scene: Scene) -> Steps[Play]:
    counters = scene.bucket() if scene.redis else scene.kv.counters(scene.case.name)
    yield counters.incr("k")
    if scene.redis:
        return Play(lambda _: scene.redis.get(f"{counters.prefix}k"))
    return Play(lambda _: counters.get("k"))


CASES: Final = (
    *cases("put-bytes atomic-put-bytes", [100, 100_000, 1_000_000], put),
    *cases("get-bytes atomic-get-bytes", [100, 100_000, 1_000_000], get, rereads=True),
    *cases("put-dict", [5, 2000], put),
    *cases("get-dict", [5, 2000], get, rereads=True),
    *cases("put-dataclass put-pydantic", [1, 500], put),
    *cases("get-dataclass get-pydantic", [1, 500], get, rereads=True),
    *cases("get-unread atomic-get-unread", [100, 100_000], get_unread, calls_max=UNREAD_IN_A_TURN),
    *cases("get-missing atomic-get-missing", [], get_missing),
    *cases("update atomic-update", [5, 2000], update),
    *cases("atomic-update-dataclass", [1, 500], update_typed, in_mean=False),
    *cases("atomic-compare_and_set", [5, 2000], compare_and_set),
    *cases("delete atomic-delete", [], delete, calls_max=DELETES_IN_A_TURN),
    *cases("atomic-incr", [], incr),
    *cases("atomic-incr-request", [], incr_once, in_mean=False),
    *cases("counter-incr", [], counter_incr),
    *cases("counter-get", [], counter_get, rereads=True),
)
