"""What a seed decides before its run: the site's set-up, and the operations."""

from __future__ import annotations

from dataclasses import dataclass, replace
from random import Random

from tests.platform import operations
from tests.platform.operations import Operation

OPERATIONS = 3
"""The ordinary ones of a seed. It also has one accident."""
ACCIDENT_HOSTS_MAX = 6
"""A larger site has spare hosts for every accident, and takes long to simulate."""


@dataclass(frozen=True)
class Plan:
    """One run.

    Attributes:
        hosts: how many the site begins with.
        leaves: its URL has ``leave_on_exit``.
        load_seconds: the time in which a worker loads the application.
        one_worker: no other worker takes the member over at a recycle.
        guesses_wrong: some workers take their recycle or reload for the end of the application.
            That is the fault of such a run, which has no crash beside it.
        new_addresses: a host that returns with its disk has another IP address, as a pod has.
        heavy: the links are so slow that a copy of the cache takes 16 s. It implies ``files``.
        grace_period: if it is not the example's. The members are told.
        files: members have the LSM engine, and so copy partitions as streams.
        borrows: members borrow the keys that were read last, however few reads there are.
    """

    seed: int
    operations: tuple[Operation, ...]
    hosts: int = 3
    leaves: bool = True
    partitions: int = 8
    load_seconds: float = 1.0
    one_worker: bool = False
    guesses_wrong: bool = False
    new_addresses: bool = False
    heavy: bool = False
    grace_period: float | None = None
    files: bool = False
    borrows: bool = False


def _draw_operations(random: Random, first: int, *, leaves: bool) -> list[Operation]:
    while True:
        hosts, drawn, accident_at = first, [], random.randint(0, OPERATIONS)
        for number in range(OPERATIONS + 1):
            if number == accident_at and hosts > ACCIDENT_HOSTS_MAX:
                break
            choose = operations.draw_accident if number == accident_at else operations.draw
            drawn.append(choose(random, hosts, leaves=leaves))
            hosts = drawn[-1].size_after(hosts)
        else:
            return drawn


def draw(seed: int) -> Plan:
    random = Random(f"{seed} plan")
    leaves = random.random() < 0.75
    guesses_wrong = random.random() < 0.2
    hosts = random.choice((2, 3, 3, 3, 4, 6) if leaves else (1, 2, 2, 2, 3, 3, 5))
    drawn = _draw_operations(random, hosts, leaves=leaves)
    if guesses_wrong:
        drawn = [replace(operation, crash=None) for operation in drawn]
    heavy = Random(f"{seed} heavy").random() < 0.12
    return Plan(
        seed,
        tuple(drawn),
        hosts=hosts,
        leaves=leaves,
        partitions=random.choice((8, 8, 16)),
        load_seconds=random.choice((0.3, 1.0, 3.0)),
        one_worker=random.random() < 0.5,
        guesses_wrong=guesses_wrong,
        heavy=heavy,
        grace_period=random.choice((None, 15.0)) if heavy else None,
        files=random.random() < 0.15,
        new_addresses=random.random() < 0.25,
        borrows=random.random() < 0.5,
    )
