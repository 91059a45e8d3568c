"""Calls in the middle of another call of the same thread, and on threads of the library's own: they
are done, or refused at once."""

from __future__ import annotations

import gc
import random
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv.api.serializers.values import CBOR
from dynamokv.config import NodeConfig
from dynamokv.errors import ClosedError, UsageError
from dynamokv.limits import KiB
from tests.support.ports import free_addresses
from tests.waiting import until

CALLS: dict[str, Callable[[Any], object]] = {
    "get": lambda kv: kv.get("other", consistency="ALL"),  # a read under a lease does not wait
    "put": lambda kv: kv.put("other", 1),
    "update": lambda kv: kv.update("other", lambda value: 2, resolver="latest"),
    "batch_put": lambda kv: kv.batch_put({"other": 1, "third": 3}),
    "status": lambda kv: kv.status(),
    "metrics": lambda kv: kv.metrics(),
    "ring": lambda kv: kv.ring(),
    "bucket": lambda kv: kv.bucket("b").put("other", 1),
}


@contextmanager
def interrupted(handler: Callable[[], object], seconds: float = 0.0005) -> Iterator[list[int]]:
    """The handler comes in again and again, so long after its last end. Yields how often."""
    times: list[int] = [0]

    def on_alarm(*_: object) -> None:
        times[0] += 1
        handler()
        signal.setitimer(signal.ITIMER_REAL, seconds)

    before = signal.signal(signal.SIGALRM, on_alarm)
    signal.setitimer(signal.ITIMER_REAL, seconds)
    try:
        yield times
    finally:
        seconds = 0  # an alarm that has come, and is handled later, must not set another
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, before)


class Raised(BaseException):
    """By a signal handler."""


def fail() -> None:
    raise Raised


def busy(kv: dynamokv.Node) -> None:
    """Call until something comes in between."""
    while True:
        kv.put("k", 1)
        kv.get("k")
        kv.metrics()


@pytest.mark.parametrize("name", CALLS)
@pytest.mark.usefixtures("never_behind")
@pytest.mark.slow
def test_a_signal_handler_may_call_in_the_middle_of_a_call(
    name: str, kv: dynamokv.Node | dynamokv.Client
) -> None:
    with interrupted(lambda: CALLS[name](kv)) as times:
        while times[0] < 100:
            kv.put("k", times[0])
            kv.get("k", consistency="ONE")
            kv.status()


@pytest.mark.slow
def test_a_signal_handler_may_close_in_the_middle_of_a_call() -> None:
    for turn in range(20):
        kv = dynamokv.join(durability="os")
        with interrupted(kv.close, 0.002 + 0.0001 * turn), pytest.raises(ClosedError):
            busy(kv)


@pytest.mark.slow
def test_a_signal_handler_may_close_in_the_middle_of_a_close() -> None:
    for turn in range(20):
        kv = dynamokv.join(durability="os")
        with interrupted(kv.close, 0.0001 * (turn + 1)):
            kv.close()
        with pytest.raises(ClosedError):
            kv.get("k")


@pytest.mark.slow
def test_a_signal_handler_may_raise_at_any_moment() -> None:
    """Nothing is left locked, and no request under way."""

    with dynamokv.join(durability="os") as kv:
        for turn in range(500):
            with pytest.raises(Raised), interrupted(fail, 0.0002 + 0.000002 * turn):
                busy(kv)
        kv.put("k", "after")
        assert kv.get("k") == "after"
        until(lambda: kv.metrics()["in_flight"] == 0, "nothing is left over")


# What Python itself had begun to open is left to the garbage collector.
@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_signal_handler_may_raise_at_any_moment_of_a_join() -> None:
    """Nothing stays open, so that the address can be used again."""
    (address,) = free_addresses(1)

    def joins() -> bool:
        try:
            dynamokv.join(address).close()
        except dynamokv.AddressInUse:
            return False
        return True

    for turn in range(40):
        kv = None
        with suppress(Raised), interrupted(fail, 0.001 + 0.0005 * turn):
            kv = dynamokv.join(address)
        if kv is not None:
            kv.close()
        until(joins, "the address is free")
    gc.collect()


@pytest.mark.slow
@pytest.mark.parametrize("name", ["get", "get here", "put"])
def test_a_signal_handler_may_read_and_write_in_the_middle_of_a_read_of_the_disk(
    name: str, tmp_path: Path
) -> None:
    """At ``ONE`` the calling thread itself reads the tables, and changes the caches."""
    chance = random.Random(1)
    calls: dict[str, Callable[[str], object]] = {
        "get": lambda key: kv.get(key),
        "get here": lambda key: kv.get(key, consistency="ONE"),
        "put": lambda key: kv.put(key, bytes(1000)),
    }
    config = NodeConfig(memtable_bytes=64 * KiB, cache_bytes=64 * KiB)
    with dynamokv.join(data_dir=tmp_path, config=config, durability="os") as kv:
        keys = [f"k{number}" for number in range(1000)]
        for share in range(4):
            assert kv.batch_put(dict.fromkeys(keys[share::4], bytes(1000))).ok
        until(lambda: kv.metrics()["storage"]["tables"] > 1, "there are tables")
        with interrupted(lambda: calls[name](chance.choice(keys))) as times:
            while times[0] < 500:
                assert kv.get(chance.choice(keys), consistency="ONE") == bytes(1000)


@pytest.mark.sampled
@pytest.mark.parametrize("name", CALLS)
def test_callbacks_may_call(name: str, key: str) -> None:
    called: list[str] = []

    def call(where: str) -> None:
        if where not in called:
            called.append(where)
            CALLS[name](kv)

    class Serializer:
        def dumps(self, value: object, /) -> bytes:
            call("dumps")
            return CBOR.dumps(value)

        def loads(self, data: bytes, /) -> object:
            call("loads")
            return CBOR.loads(data)

    def resolve(values: list[Any]) -> Any:
        call("resolve")
        return values[0]

    def change(value: Any) -> Any:
        call("change")
        return value

    with (
        dynamokv.join() as member,
        dynamokv.connect([member.address], serializer=Serializer()) as kv,
    ):
        bucket = kv.bucket("b", resolver=resolve)
        context = bucket.read(key).context
        bucket.put(key, 1, context=context)
        bucket.put(key, 2, context=context)
        assert bucket.get(key) == 2
        bucket.update(key, change, resolver="latest")
    assert called == ["dumps", "loads", "resolve", "change"]


def test_a_callback_may_close() -> None:
    kv = dynamokv.join(durability="os")
    kv.put("k", 1)
    with pytest.raises(ClosedError):
        kv.update("k", lambda value: kv.close(), resolver="latest")


# --- on the member's own thread -------------------------------------------------------------------


def on_loop(kv: dynamokv.Node, function: Callable[[], object]) -> BaseException | None:
    """What a function raises that runs there."""
    raised: list[BaseException | None] = []

    def run() -> None:
        try:
            function()
        except Exception as error:
            raised.append(error)
        else:
            raised.append(None)

    kv._thread.post(run)
    return until(lambda: raised, "it was called")[0]


@pytest.mark.parametrize("name", CALLS)
def test_what_would_wait_for_itself_is_refused(name: str, node: dynamokv.Node) -> None:
    before = node.get("other")
    error = on_loop(node, lambda: CALLS[name](node))
    assert isinstance(error, UsageError)
    assert "would deadlock" in str(error)
    assert "thread of the application" in str(error)
    assert node.get("other") == before


def test_a_copy_here_can_be_read_there(node: dynamokv.Node, key: str) -> None:
    node.put(key, 1)
    assert on_loop(node, lambda: node.get(key, consistency="ONE")) is None


def test_it_may_be_closed_there() -> None:
    kv = dynamokv.join(durability="os")
    assert on_loop(kv, kv.close) is None
    until(lambda: not kv._thread.alive, "it closes")
    kv.close()
    with pytest.raises(ClosedError):
        kv.get("k")


def test_finalizers_may_call_wherever_the_collector_runs(node: dynamokv.Node) -> None:
    done: list[bool] = []

    class Session:
        def __init__(self) -> None:
            self.itself = self

        def __del__(self) -> None:
            try:
                node.delete("session")
            except UsageError:
                done.append(False)
            else:
                done.append(True)

    def collect(*_: object) -> int:
        Session()
        return gc.collect()

    node.update("k", collect, resolver="latest")
    assert done == [True]
    assert on_loop(node, collect) is None
    assert done == [True, False]
