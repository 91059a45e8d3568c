"""Simulated disks that quarantine damaged rows, and a ring of three on such disks."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from dynamokv.errors import CorruptionError
from dynamokv.ports import Range
from dynamokv.records import record as records
from dynamokv.records.keys import name_of, partition_of
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.types import Consistency
from dynamokv.wire import messages as m
from tests.protocol.fakes import Disk
from tests.protocol.single_node import get_request, put_request

NAMES = ["n1", "n2", "n3"]


class QuarantineDisk(Disk):
    """Rows in ``damaged`` cannot be read until they are written again, or given up.

    Attributes:
        given_up: keys whose quarantine ended although no owner had them.
    """

    def __init__(self) -> None:
        super().__init__()
        self.given_up: list[bytes] = []

    def scan(self, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        if any(start <= key < end for key in self.damaged):
            raise CorruptionError("a range is quarantined")
        return super().scan(start, end)

    def heal(self, ranges: Sequence[Range]) -> None:
        for key in sorted(k for k in self.damaged if any(a <= k < b for a, b in ranges)):
            self.apply([(key, None)], sync=True)
            self.given_up.append(key)


class QuarantinedRing:
    """Three members, all ready, and one partition that all of them own.

    Attributes:
        partition: the partition of the test.
        names: names of keys in ``partition``.
        keys: the row keys of ``names``.
    """

    def __init__(self, **settings: Any) -> None:
        self.cluster = Cluster(0, memory=True, shuffled=False)
        self.disks = [QuarantineDisk() for _ in NAMES]
        seeds = tuple(f"{name}:1" for name in NAMES)
        machines = [self.cluster.machine(n, disk=d) for n, d in zip(NAMES, self.disks, strict=True)]
        self.members = [
            self.cluster.start(machine, seeds=seeds, expect_members=3, **settings)
            for machine in machines
        ]
        self.cluster.run(3.0)
        assert all(member.ready for member in self.members)
        locate = self.members[0].state.ring.locate
        all_names = [name_of(b"", b"%d" % number) for number in range(999)]
        self.partition = partition_of(locate(all_names[0])[0])
        self.names = [n for n in all_names if partition_of(locate(n)[0]) == self.partition]
        self.keys = [locate(name)[0] for name in self.names]

    def put(self, member: int, name: bytes, level: Consistency = Consistency.QUORUM) -> None:
        request = put_request(level=level, names=[name], values=[b"acknowledged"])
        done = self.cluster.ask(self.members[member], request)
        assert type(done) is m.PutDone, done

    def get(self, member: int, name: bytes) -> list[bytes] | None:
        """The values that a quorum has; ``None`` if no quorum answers."""
        done = self.cluster.ask(self.members[member], get_request(name))
        if type(done) is not m.GetDone:
            return None
        [found] = done.records
        return [version.value for version in records.decode(found).versions] if found else []

    def cut(self, *pairs: tuple[str, str]) -> None:
        """Partition the network between these pairs, and heal it between all others."""
        for index, one in enumerate(NAMES):
            for other in NAMES[index + 1 :]:
                between = f"{one}:1", f"{other}:1"
                if (one, other) in pairs:
                    self.cluster.network.cut(*between)
                else:
                    self.cluster.network.mend(*between)

    def unreadable(self) -> bool:
        """Whether the first member still has a quarantine in ``partition``."""
        return self.partition in self.members[0].state.trees.unreadable
