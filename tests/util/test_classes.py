"""Classes that are made quickly behave as the standard library's."""

from __future__ import annotations

import copy
import pickle
import subprocess
import sys
from inspect import signature
from pathlib import Path
from typing import Any
from typing import NamedTuple as Original

import pytest

from dynamokv.util.classes import NamedTuple, constructor
from tests.documents import ROOT


class Ours(NamedTuple):
    """A tuple."""

    first: int
    second: list[bytes]
    third: str = "c"

    def both(self) -> tuple[int, str]:
        return self.first, self.third


class Theirs(Original):
    """A tuple."""

    first: int
    second: list[bytes]
    third: str = "c"

    def both(self) -> tuple[int, str]:
        return self.first, self.third


class Empty(NamedTuple):
    """Nothing in it."""


KINDS: tuple[Any, ...] = (Ours, Theirs)


def outcome(call: Any) -> object:
    """What it returns, or how it fails, without the name of the class."""
    try:
        found = call()
    except (TypeError, ValueError, AttributeError) as error:
        found = (type(error), str(error))
    return repr(found).replace("Theirs", "Ours")


@pytest.mark.parametrize(
    "use",
    [
        lambda kind: kind(1, [b"x"]),
        lambda kind: kind(second=[], first=2, third="d"),
        lambda kind: kind(1),
        lambda kind: kind(1, [], "c", 4),
        lambda kind: kind(1, [], fourth=4),
        lambda kind: kind(1, []).both(),
        lambda kind: kind(1, [])._replace(third="e"),
        lambda kind: kind(1, [])._replace(fourth="e"),
        lambda kind: kind(1, [])._asdict(),
        lambda kind: kind._make([1, 2, 3]),
        lambda kind: kind._make([1]),
        lambda kind: (kind._fields, kind._field_defaults, kind.__match_args__, kind.__doc__),
        lambda kind: (kind.__name__, kind.__module__, kind.__annotations__.keys()),
        lambda kind: [*signature(kind).parameters],
        lambda kind: copy.copy(kind(1, [])),
        lambda kind: copy.replace(kind(1, []), first=2),
        lambda kind: pickle.loads(pickle.dumps(kind(1, [b"x"]))),  # noqa: S301
        lambda kind: setattr(kind(1, []), "first", 2),
        lambda kind: kind(1, []).__dict__,
        lambda kind: (kind(1, []) == (1, [], "c"), kind(1, []) < kind(2, [])),
    ],
)
def test_a_named_tuple_is_as_the_original(use: Any) -> None:
    ours, theirs = (outcome(lambda kind=kind: use(kind)) for kind in KINDS)
    assert ours == theirs


def test_one_without_fields() -> None:
    assert Empty() == ()
    assert repr(Empty()) == "Empty()"


@pytest.mark.skipif(NamedTuple is Original, reason="the standard one is used")
def test_annotations_that_are_not_postponed_are_refused() -> None:
    maker: Any = type(NamedTuple)
    with pytest.raises(AssertionError, match="rules"):
        maker("Late", (), {"__qualname__": "Late", "__annotate_func__": None})


ON_A_LATER_PYTHON = """
import asyncio, sys, typing
sys.hexversion = 0x03_63_00F0
import dynamokv
from tests.support.handles import runtime_of
assert dynamokv.util.classes.NamedTuple is typing.NamedTuple
with dynamokv.join(data_dir=sys.argv[1], partitions=8) as kv:
    assert type(runtime_of(kv).loop) is asyncio.SelectorEventLoop
    with dynamokv.connect([kv.address]) as client:
        client.put("key", "value")
    print(kv.get("key"))
"""


@pytest.mark.slow
def test_an_unknown_python_runs_a_ring_on_the_standard_tuples_and_loop(tmp_path: Path) -> None:
    command = [sys.executable, "-c", ON_A_LATER_PYTHON, str(tmp_path)]
    assert subprocess.check_output(command, cwd=ROOT, text=True, timeout=50) == "value\n"


def test_a_constructor_builds_and_checks_as_its_class_does():
    class Pair(NamedTuple):
        left: int
        right: int = 2

    new_pair = constructor(Pair)
    assert repr(new_pair(left=1)) == "Pair(left=1, right=2)"
    with pytest.raises(TypeError, match="left"):
        new_pair(right=1)
