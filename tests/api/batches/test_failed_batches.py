"""A batch with failed keys shows them, and warns once unless the program checks it."""

from __future__ import annotations

import copy
import pickle
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from dynamokv import BatchResult, InvalidKey, Unavailable
from dynamokv.api.batches.failed_batches import unwatched, with_failure_warning
from dynamokv.api.large.bucket import LargeBucket
from dynamokv.testing import Ring
from tests.documents import run_python

Log = pytest.LogCaptureFixture


@pytest.fixture(scope="module")
def kv() -> Iterator[Any]:
    with Ring(1) as ring:
        yield ring[0]


def warnings(caplog: Log) -> list[str]:
    return [it.getMessage() for it in caplog.records if it.name == "dynamokv.batches"]


def failed() -> Any:
    result: BatchResult[int] = BatchResult()
    result["good"] = 1
    result.errors["bad"] = Unavailable(2, 1, (), "down")
    return with_failure_warning("batch_get", result)


@pytest.mark.parametrize("kind", ["bucket", "atomic", "large"])
@pytest.mark.parametrize("method", ["batch_get", "batch_put", "batch_delete"])
def test_only_unchecked_failures_warn(kv: Any, kind: str, method: str, caplog: Log) -> None:
    bucket = kv.bucket("b") if kind == "bucket" else kv.atomic("b")
    call = getattr(LargeBucket(bucket) if kind == "large" else bucket, method)
    items = {"good": 1, "": 2}
    assert type(call({"good": 1})) is BatchResult
    assert not call(items).ok
    assert list(call(items).errors) == [""]
    with pytest.raises(InvalidKey):
        call(items).raise_for_errors()
    assert not warnings(caplog)
    assert "'' (InvalidKey" in repr(call(items))
    (warning,) = warnings(caplog)
    assert f"{method} failed for 1 of 2 keys" in warning
    assert "'' (InvalidKey" in warning


def test_the_text_is_bounded(kv: Any, caplog: Log) -> None:
    text = repr(kv.batch_get([10**5000, *(f"{n:2000}" for n in range(99))]))
    for shown in (text, warnings(caplog)[0]):
        assert "97 more" in shown
        assert len(shown) < 1000
    assert repr(kv.batch_get(["missing"])) == "{'missing': None}"


def test_a_failed_key_that_is_looked_up_warns_at_once(caplog: Log) -> None:
    first, second = failed(), failed()
    assert (first.get("good"), first.get("other", 2)) == (1, 2)
    with pytest.raises(KeyError):
        first["other"]
    assert not warnings(caplog)
    assert first.get("bad") is first.get("bad") is None
    with pytest.raises(KeyError) as raised:
        second["bad"]
    assert type(raised.value.__cause__) is Unavailable
    assert len(warnings(caplog)) == 2


@pytest.mark.parametrize("clone", [copy.copy, copy.deepcopy])
def test_copies_share_one_warning(clone: Callable[[Any], Any], caplog: Log) -> None:
    assert list(clone(failed()).errors) == ["bad"]
    result = failed()
    assert clone(result) == {"good": 1}
    assert not warnings(caplog)
    del result
    assert len(warnings(caplog)) == 1


@pytest.mark.parametrize("clone", [unwatched, lambda it: pickle.loads(pickle.dumps(it))])  # noqa: S301
def test_tracing_and_pickling_are_no_check(clone: Callable[[Any], Any], caplog: Log) -> None:
    result = clone(failed())
    assert (result, type(result.errors["bad"])) == ({"good": 1}, Unavailable)
    assert "'bad'" in repr(result)
    del result
    assert len(warnings(caplog)) == 1


EXITING = """
import atexit, os
atexit.register(lambda: failed("late").keys())
from dynamokv.api.batches.failed_batches import BatchResult, with_failure_warning

def failed(name):
    result = BatchResult()
    result.errors["key"] = ValueError()
    return with_failure_warning(name, result)

kept = failed("kept")
if os.fork():
    os.wait()
"""


@pytest.mark.slow
def test_at_exit_each_process_warns_of_its_own_batches(tmp_path: Path) -> None:
    run = run_python("-c", EXITING, cwd=tmp_path)
    assert [line.split()[0] for line in run.stderr.splitlines()] == ["late", "kept", "late"]
