"""Batches that read and write with contexts keep concurrent writes, as single calls do."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from dynamokv import InvalidContext, UsageError
from dynamokv.testing import Ring

KEYS = [f"k{number}" for number in range(8)]


@pytest.fixture(scope="module")
def ring() -> Iterator[Ring]:
    with Ring(4) as found:
        yield found


@pytest.fixture(params=["member", "client"])
def kv(ring: Ring, request: pytest.FixtureRequest) -> Any:
    store = ring[0] if request.param == "member" else ring.client()
    bucket = store.bucket(request.node.name[-40:], resolver="keep_all")
    bucket.batch_put(dict.fromkeys(KEYS, "old"), ttl=600).raise_for_errors()
    return bucket


def contexts_in(result: Any) -> dict[str, Any]:
    return {key: it.context for key, it in result.items()}


def siblings(kv: Any) -> list[list[str]]:
    return [sorted(entry.values) for entry in kv.batch_read(KEYS).values()]


def test_entries_are_those_of_read(kv: Any) -> None:
    found = kv.batch_read([*KEYS, "", "missing"], "default", partial=True)
    assert (list(found), list(found.errors)) == ([*KEYS, "missing"], [""])
    assert contexts_in(found) == {key: kv.read(key).context for key in found}
    assert (found["k1"].value, found["missing"].value) == ("old", "default")
    assert 0 < found["k1"].ttl < 601
    assert kv.batch_read([]) == {}


def test_writes_replace_only_what_was_read(kv: Any) -> None:
    contexts = contexts_in(kv.batch_read(KEYS)) | {"k0": None}
    kv.batch_put(dict.fromkeys(KEYS, "theirs")).raise_for_errors()
    written = kv.batch_put(dict.fromkeys(KEYS, "ours"), contexts=contexts)
    assert siblings(kv) == [["ours"]] + [["ours", "theirs"]] * 7
    kv.batch_delete(KEYS, contexts=contexts_in(written)).raise_for_errors()
    assert siblings(kv) == [[]] + [["theirs"]] * 7


@pytest.mark.parametrize(("method", "left"), [("batch_put", ["new"]), ("batch_delete", [])])
def test_a_bad_or_absent_context_fails_alone(kv: Any, method: str, left: list[str]) -> None:
    write, items = getattr(kv, method), dict.fromkeys(KEYS, "new")
    contexts = contexts_in(kv.batch_read(KEYS[4:]))
    contexts |= {"k1": b"", "k2": "text", "k3": contexts["k4"]}
    errors = write(items, contexts=contexts, partial=True).errors
    assert {key: type(it) for key, it in errors.items()} == dict.fromkeys(KEYS[:4], InvalidContext)
    assert list(write(items, contexts={}, partial=True).errors) == KEYS
    with pytest.raises(UsageError, match="contexts"):
        write(items, contexts=contexts["k4"])
    assert siblings(kv) == [["old"]] * 4 + [left] * 4
