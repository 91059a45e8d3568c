"""Rings over a link of 6 Mbit/s, 100 ms away, and over one that is cut for a while.

``pytest -m chaos tests/chaos/test_slow_link.py --log-cli-level=INFO`` shows how long each took.
"""

from __future__ import annotations

import logging
import random
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv import limits
from tests import waiting
from tests.network import FIRST_PORT, PEERS, command, in_own_network, slow_link

log = logging.getLogger("tests.chaos")

SEEDS = [f"{PEERS % (11 + number)}:{FIRST_PORT + number}" for number in range(2)]
NEARLY_A_MIB = random.Random(1).randbytes(limits.VALUE_BYTES_MAX - 10)


def member(number: int, address: str, seeds: list[str], **options: Any) -> dynamokv.Node:
    """One of two; ``address`` is where it listens."""
    return dynamokv.join(
        f"{address}:{FIRST_PORT + number}",
        advertise=seeds[number],
        seeds=seeds,
        insecure=True,
        engine="memory",
        **options,
    )


@contextmanager
def two_members(address: str, seeds: list[str]) -> Iterator[tuple[dynamokv.Node, dynamokv.Node]]:
    with ExitStack() as stack, ThreadPoolExecutor(2) as pool:
        starts = [pool.submit(member, n, address, seeds, expect_members=2) for n in range(2)]
        first, second = [stack.enter_context(start.result()) for start in starts]
        yield first, second


def timed(what: str, call: Callable[[], object]) -> None:
    started = time.monotonic()
    call()
    log.info("%s: %.1f s", what, time.monotonic() - started)


def sent_bytes() -> int:
    """What has gone over the slow link, both ways."""
    for line in Path("/proc/thread-self/net/dev").read_text("utf-8").splitlines():
        name, _, figures = line.partition(":")
        if name.strip() == "slow":
            return int(figures.split()[8])
    raise AssertionError("there is no slow link")


@pytest.mark.chaos
@pytest.mark.timeout(300)
def test_whatever_is_within_the_limits_crosses_and_no_peer_is_called_down() -> None:
    def body() -> None:
        with slow_link(6, 100), two_members("0.0.0.0", SEEDS) as (first, second):

            def put(key: str, value: object, **options: Any) -> Callable[[], object]:
                return lambda: first.put(key, value, consistency="ALL", timeout=60, **options)

            timed("a key of 1 KB", put("k" * limits.KEY_BYTES_MAX, 1))
            timed("a value of 1 MB", put("large", NEARLY_A_MIB))
            before = first.read("siblings").context
            for count in range(1, limits.RECORD_BYTES_MAX // limits.VALUE_BYTES_MAX):
                timed(f"{count} siblings", put("siblings", NEARLY_A_MIB, context=before))
            batch = {f"{number}": NEARLY_A_MIB[:10_000] for number in range(300)}
            timed("a batch of 3 MB", lambda: first.batch_put(batch, consistency="ALL", timeout=60))
            found = second.read("siblings", consistency="ALL", timeout=60)
            assert len(found.values) == limits.RECORD_BYTES_MAX // limits.VALUE_BYTES_MAX - 1
            first.put("small", 1, consistency="ALL")  # within the default timeout
            for one in (first, second):
                assert one.metrics()["counters"]["peers_down"] == 0

    in_own_network(body)


@pytest.mark.chaos
@pytest.mark.timeout(300)
def test_what_a_member_missed_crosses_once() -> None:
    """A large record was sent for ever, as no answer came in the time of a small one."""

    def body() -> None:
        with slow_link(6, 100), member(0, "0.0.0.0", SEEDS, expect_members=1) as first:
            for number in range(12):
                first.put(f"{number}", NEARLY_A_MIB)
            size = 12 * len(NEARLY_A_MIB)
            with ExitStack() as stack:

                def arrive() -> None:
                    stack.enter_context(member(1, "0.0.0.0", SEEDS, timeout=100))

                timed("a newcomer that copies 12 MB", arrive)
            assert sent_bytes() < 1.5 * size

    in_own_network(body)


@pytest.mark.chaos
@pytest.mark.timeout(120)
def test_a_partition_that_heals_is_over_within_seconds() -> None:
    """TCP asks ever more rarely whether a peer is there again."""

    def body() -> None:
        seeds = [f"127.0.0.1:{FIRST_PORT + number}" for number in range(2)]
        with two_members("127.0.0.1", seeds) as (first, _):
            first.put("k", 1, consistency="ALL")
            command(
                "nft",
                "add table inet t; add chain inet t c { type filter hook input priority 0; }; "
                f"add rule inet t c tcp dport {FIRST_PORT}-{FIRST_PORT + 1} drop; "
                f"add rule inet t c tcp sport {FIRST_PORT}-{FIRST_PORT + 1} drop",
            )
            waiting.pass_time(20.0)
            command("nft", "delete table inet t")

            def works() -> bool:
                try:
                    first.put("k", 2, consistency="ALL", timeout=0.5)
                except dynamokv.DynamoKVError:
                    return False
                return True

            waiting.until(works, "a write that needs both", 5.0)

    in_own_network(body)
