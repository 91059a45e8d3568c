"""The blocking and asyncio APIs have the same names, arguments and documentation."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable
from typing import Any

import pytest

import dynamokv
from dynamokv.api.asynchronous import AsyncStore
from dynamokv.api.blocking import BlockingStore
from tests.api import generate_blocking

CALLS = (
    "get",
    "read",
    "put",
    "delete",
    "update",
    "extend",
    "batch_get",
    "batch_read",
    "batch_put",
    "batch_delete",
)
LISTINGS = ("keys", "items", "buckets", "estimated_count")
CHANGES = ("leave", "remove", "recover", "drop_region", "finish_upgrade", "regroup", "plan")
CHANGES += ("stay", "change_n")
VIEWS = ("status", "metrics", "ring")
BLOCKING = (dynamokv.Node, dynamokv.Client, dynamokv.Bucket)
ASYNC = (dynamokv.AsyncNode, dynamokv.DistributedKVStore, dynamokv.AsyncBucket)
PAIRS = tuple(zip(BLOCKING, ASYNC, strict=True))
TWINS = {"close": "aclose", "__enter__": "__aenter__", "__exit__": "__aexit__"}


def parameters(function: Callable[..., Any]) -> list[tuple[str, Any, Any]]:
    found = inspect.signature(function).parameters.values()
    return [(p.name, p.kind, p.default) for p in found]


def public(kind: type) -> set[str]:
    return {name for name in dir(kind) if not name.startswith("_")}


@pytest.mark.parametrize("files", generate_blocking.FILES, ids=lambda files: files[2])
def test_generated_blocking_classes_are_current(files) -> None:
    source, _, target = files
    committed = ast.parse((generate_blocking.API / "_generated" / target).read_text("utf-8"))
    # Syntax trees, because the formatter may join lines.
    classes = {ast.dump(it) for it in committed.body if isinstance(it, ast.ClassDef)}
    for twin in generate_blocking.FILES[files]:
        [current] = ast.parse(generate_blocking.generated_class(source, twin)).body
        assert ast.dump(current) in classes, "run python -m tests.api.generate_blocking"


@pytest.mark.parametrize("files", generate_blocking.FILES, ids=lambda files: files[2])
def test_handwritten_methods_have_the_signatures_and_docstrings_of_their_twins(files) -> None:
    def without_bodies(text):
        methods = ast.parse(f"class C:\n{generate_blocking.blocking(text)}").body[0].body
        return [(ast.dump(it.args), ast.dump(it.returns), ast.get_docstring(it)) for it in methods]

    source, handwritten, _ = files
    for twin in generate_blocking.FILES[files]:
        models = generate_blocking.public_methods(source, twin.asynchronous)
        methods = generate_blocking.public_methods(handwritten, twin.blocking)
        for name in methods.keys() - {"asyncio"}:
            assert f"{twin.blocking}.{name}" in generate_blocking.BY_HAND
            assert without_bodies(methods[name]) == without_bodies(models[name])


@pytest.mark.parametrize("name", [*CALLS, "bucket"])
@pytest.mark.parametrize(("blocking", "asynchronous"), PAIRS)
def test_calls_have_one_signature(name: str, blocking: type, asynchronous: type) -> None:
    one, other = getattr(blocking, name), getattr(asynchronous, name)
    assert parameters(one) == parameters(other)
    assert one.__doc__ == other.__doc__
    assert inspect.iscoroutinefunction(other) == (name != "bucket")
    assert not inspect.iscoroutinefunction(one)


@pytest.mark.parametrize("name", CALLS)
def test_annotations_are_the_same(name: str) -> None:
    one, other = getattr(BlockingStore, name), getattr(AsyncStore, name)
    assert inspect.get_annotations(one) == inspect.get_annotations(other)


@pytest.mark.parametrize("name", LISTINGS)
def test_listings_have_one_signature(name: str) -> None:
    one, other = getattr(BlockingStore, name), getattr(AsyncStore, name)
    assert parameters(one) == parameters(other)
    assert one.__doc__ == other.__doc__


@pytest.mark.parametrize("name", CHANGES)
@pytest.mark.parametrize(("blocking", "asynchronous"), PAIRS[:2])
def test_changes_of_the_members_have_one_signature(
    name: str, blocking: type, asynchronous: type
) -> None:
    one, other = getattr(blocking, name), getattr(asynchronous, name)
    assert parameters(one) == parameters(other)
    assert one.__doc__ == other.__doc__
    assert inspect.get_annotations(one) == inspect.get_annotations(other)
    assert not hasattr(dynamokv.Bucket, name)


@pytest.mark.parametrize("name", VIEWS)
def test_views_take_nothing(name: str) -> None:
    for kind in (dynamokv.Node, dynamokv.Client, dynamokv.AsyncNode, dynamokv.DistributedKVStore):
        assert [p[0] for p in parameters(getattr(kind, name))] == ["self"]


@pytest.mark.parametrize(("blocking", "asynchronous"), PAIRS)
def test_there_is_nothing_on_one_face_only(blocking: type, asynchronous: type) -> None:
    twins = set(TWINS) | set(TWINS.values()) | {"start", "blocking", "asyncio"}
    assert public(blocking) - twins == public(asynchronous) - twins


@pytest.mark.parametrize(
    ("made", "shortcut", "kind"),
    [
        (dynamokv.Node, dynamokv.join, "member"),
        (dynamokv.AsyncNode, dynamokv.join_async, "member"),
        (dynamokv.Client, dynamokv.connect, "client"),
        (dynamokv.DistributedKVStore, dynamokv.Client, "client"),
    ],
)
def test_constructors_and_shortcuts_agree(made: Any, shortcut: Any, kind: str) -> None:
    assert parameters(made) == parameters(shortcut), kind


def test_only_members_and_clients_can_be_closed() -> None:
    for blocking in (dynamokv.Node, dynamokv.Client):
        assert {"close", "__enter__", "__exit__"} <= set(dir(blocking))
    for asynchronous in (dynamokv.AsyncNode, dynamokv.DistributedKVStore):
        assert {"aclose", "__aenter__", "__aexit__"} <= set(dir(asynchronous))
    for bucket in (dynamokv.Bucket, dynamokv.AsyncBucket):
        assert not {"close", "aclose"} & set(dir(bucket))


def test_only_blocking_faces_are_mappings() -> None:
    for blocking in BLOCKING:
        assert {"__getitem__", "__setitem__", "__delitem__", "__contains__"} <= set(dir(blocking))
    for asynchronous in ASYNC:
        assert not {"__getitem__", "__setitem__", "__delitem__"} & set(dir(asynchronous))


def test_atomic_buckets_have_the_same_methods() -> None:
    assert public(dynamokv.AsyncAtomicBucket) ^ public(dynamokv.AtomicBucket) == {
        "blocking",
        "asyncio",
    }


@pytest.mark.parametrize("name", ["acquire", "release", "locked"])
def test_locks_have_one_signature(name: str) -> None:
    one, other = getattr(dynamokv.Lock, name), getattr(dynamokv.AsyncLock, name)
    assert parameters(one) == parameters(other)
    assert one.__doc__ == other.__doc__
    assert public(dynamokv.Lock) == public(dynamokv.AsyncLock)
    assert public(dynamokv.Election) == public(dynamokv.AsyncElection)
