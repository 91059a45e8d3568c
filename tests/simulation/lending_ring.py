"""A ``LeasedRing`` with loans. After each event, the key is also read from the store of each member
and from the table of each client."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from dynamokv.protocol.base.effects import Tick
from dynamokv.protocol.extensions.leases.borrower.demand import READS_MIN
from dynamokv.protocol.extensions.leases.replies import reply_from
from dynamokv.records.keys import partition_of
from dynamokv.testing.simulation.process import Process
from dynamokv.testing.simulation.schedule import nanoseconds
from dynamokv.wire import messages as m
from tests.simulation.campaign.borrowers import borrower_of
from tests.simulation.campaign.inspection import local_copy
from tests.simulation.leased_ring import MOMENT, TERM, Held, LeasedRing


class LendingRing(LeasedRing):
    """The first of the ``owners`` lends the key."""

    def __init__(self, members: int = 3, **options: Any) -> None:
        super().__init__(members, read_loans=True, **options)
        state = self.owners[0].state
        order = state.ring.owners[partition_of(state.ring.locate(self.name)[0])]
        self.owners.sort(key=lambda owner: order.index(owner.state.node_id))

    def keep_leases(self, holder: Process) -> None:
        """From now on, the member wants leases, as if it read other keys."""
        self._repeat(holder, partial(holder.core.read_leases.holder.on_miss, 10))

    def settle(self, *holders: Process) -> None:
        """Wait until these members can answer from their stores."""
        for holder in holders:
            self.keep_leases(holder)
        self.run_until(lambda: all(map(self.read_locally, holders)))

    def compare(self, holder: Process) -> None:
        """Let a holder drop its copies, as at a barrier, and compare its store again."""
        holder.do(holder.state.leases.copies.clear)
        self.renew(holder)

    def client(self) -> Process:
        settings = {"read_loans": True, "lease_reads_min": 1, "lease_time_scale": 0.1}
        client = self._add(self.cluster.client("client", self.owners[0].address, **settings))
        self.run_until(lambda: client.ready)
        return client

    def want(self, borrower: Process) -> None:
        """From now on, the process asks for the key, as if it read it all the time."""

        def miss() -> None:
            if not self.read_table(borrower):
                borrower_of(borrower).demand.note([self.name] * READS_MIN)
                borrower.executor.step(Tick())

        self._repeat(borrower, miss)

    def borrow(self, borrower: Process) -> Process:
        self.want(borrower)
        self.run_until(lambda: self.read_table(borrower))
        return borrower

    def _repeat(self, process: Process, action: Callable[[], None]) -> None:
        process.do(action)
        process.later(nanoseconds(TERM / 8), partial(self._repeat, process, action))

    def cut(self, one: Process, other: Process) -> list[Held]:
        return [self.hold(one, other), self.hold(other, one)]

    def withhold_records(self, member: Process) -> list[Held]:
        """Neither an ordinary write nor a repair reaches the member."""
        return [self.hold(it, member, m.Replicate, m.Fetched, m.Hint) for it in self.owners]

    def slow_disk(self, member: Process, seconds: float) -> None:
        member.machine.commit_latency.set(nanoseconds(seconds), nanoseconds(seconds))

    def begin_write(self, writer: Process, **fields: Any) -> int:
        """Let a write get as far as it can in a moment. Returns its ticket."""
        ticket = self.begin(writer, self.put_request()._replace(**fields))
        self.run(2 * MOMENT)
        return ticket

    def restart(self, member: Process, end: Any = None) -> Process:
        """By default, the member is killed."""
        member = self.start((end or self.cluster.kill)(member))
        self.run(4 * MOMENT)
        return member

    def read_locally(self, process: Process) -> Any:
        copy = local_copy(process, self.name)
        return copy and reply_from({self.name: copy}, process.state, 0, self.get_request())

    def _check(self) -> None:
        super()._check()
        for process in self._processes:
            if process not in self.suspended:
                self._judge(process, self.read_locally(process), self._acknowledged, self._version)
