"""Calls with many keys. The size is their number."""

from __future__ import annotations

import dataclasses
from typing import Any, Final

from benchmarks.harness.calls import check
from benchmarks.workloads.features.scene import Lacking, Play, Scene, cases, filled, keys
from benchmarks.workloads.features.steps import Steps, listed, whole

LISTED: Final = "listed"
"""The bucket that listings and commands share."""


def batch_put(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket("batch"), scene.size, scene.shapes.item)
    items = dict.fromkeys(keys(scene.size), scene.shapes.item)
    return Play(lambda _: whole(bucket.batch_put(items)))


def batch_get(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket("batch"), scene.size, scene.shapes.item)
    names = keys(scene.size)
    return Play(lambda _: whole(bucket.batch_get(names)))


def batch_delete(scene: Scene) -> Play:
    bucket, names = scene.bucket(), keys(scene.size)
    return Play(
        lambda _: whole(bucket.batch_delete(names)),
        lambda: filled(bucket, scene.size, scene.shapes.item),
    )


def list_keys(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket(LISTED), scene.size, scene.shapes.item)
    return Play(lambda _: listed(bucket.keys()))


def list_items(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket(LISTED), scene.size, scene.shapes.item)
    return Play(lambda _: bucket.items() if scene.redis else listed(bucket.items()))


def estimated_count(scene: Scene) -> Steps[Play]:
    bucket = yield filled(scene.bucket(LISTED), scene.size, scene.shapes.item)
    return Play(lambda _: bucket.estimated_count())


def rewrite(scene: Scene) -> Play:
    """The type has gained a field with a default, which the rewrite stores in every value."""
    values = scene.shapes.fields(len(scene.shapes.types))
    fields: list[Any] = list(zip(values, scene.shapes.types, strict=True))
    old = dataclasses.make_dataclass("Item", fields)
    new = dataclasses.make_dataclass("Item", [*fields, ("added", int, 1)])
    before, after = scene.bucket(type=old), scene.bucket(type=new)
    if not hasattr(after, "rewrite"):
        raise Lacking("rewrite")

    def call(_: int) -> Steps[None]:
        check((yield after.rewrite()), scene.size)

    def prepare() -> Steps[None]:
        yield whole(before.batch_delete(keys(scene.size)))
        yield whole(before.batch_put(dict.fromkeys(keys(scene.size), old(**values))))

    return Play(call, prepare)


def clear(scene: Scene) -> Play:
    bucket = scene.bucket()
    return Play(lambda _: bucket.clear(), lambda: filled(bucket, scene.size, scene.shapes.item))


CASES: Final = (
    *cases("batch_put atomic-batch_put", [10, 10_000], batch_put),
    *cases("batch_get atomic-batch_get", [10, 10_000], batch_get, rereads=True),
    *cases("keys", [1000, 50_000], list_keys),
    *cases("items", [1000, 50_000], list_items),
    *cases("estimated_count", [1000, 50_000], estimated_count),
    *cases("atomic-items", [1000, 10_000], list_items),
    *cases("batch_delete atomic-batch_delete", [500], batch_delete, calls_max=1, in_mean=False),
    *cases("rewrite atomic-rewrite", [500], rewrite, calls_max=1, in_mean=False),
)
LAST_CASES: Final = (
    *cases("clear", [1000, 50_000], clear, calls_max=1),
    *cases("atomic-clear", [1000, 10_000], clear, calls_max=1),
)
"""They leave many tombstones, whose collection would count against later cases."""
