"""Applications that read a key from local copies, and write it.

A reader stays in its process until that ends. It also reads while the process is paused, as a
thread does whose event loop is blocked. ``checkers/watches.py`` judges each value.

Rules:
    - A ``get`` sees every write that was acknowledged at ``QUORUM`` more than ``max_stale`` ago.
    - It sees such writes of its own process at once, and never returns an expired value.
    - It sees each write that an earlier ``get`` of its process returned after the acknowledgement.
    - After healing, gets are answered from the copy again.
"""

from __future__ import annotations

from collections import defaultdict
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from dynamokv.api.max_stale.cache import LocalCopies
from dynamokv.api.plumbing import calls
from dynamokv.api.receipts import Receipt
from dynamokv.api.serializers.values import CBOR, encode_value
from dynamokv.errors import DynamoKVError
from dynamokv.testing.simulation.schedule import nanoseconds
from tests.simulation.campaign.application import Application, Host
from tests.simulation.campaign.checkers.watches import OrdinaryKey, Shown
from tests.simulation.campaign.findings import Rule

if TYPE_CHECKING:
    from tests.simulation.campaign.world import World

KEY: Final = "flag"
MAX_STALES: Final = (0.3, 1.0)
READ_SECONDS: Final = 0.08
WRITE_SECONDS: Final = (0.15, 0.5)
TTLS: Final = (None, None, None, 0.2)
DELETE_SHARE: Final = 0.3

OWN_WRITE_SHARE: Final = 0.4
"""A copy is not used after an own write, until a quorum answers. That would hide old copies."""

SLOW_CLOCK: Final = 1.02
"""``max_stale`` is measured by the reader's clock, which may be this much slower."""

RECOVERY_SECONDS: Final = 10.0


class CopyReaders(Application):
    """All readers of local copies in one run."""

    name = "local copies"
    users = 2
    evidence = "gets from a local copy"
    polls = True

    def __init__(self, world: World) -> None:
        super().__init__(world)
        # The guide asks for several times the round trip to the owners.
        self._max_stale = max(self.random.choice(MAX_STALES), world.plan.round_trips(5))
        self._readers: list[Host] = []
        self._own_writes: defaultdict[Host, int] = defaultdict(int)
        self._returned: defaultdict[Host, int] = defaultdict(int)
        self._values = 0

    def begin(self) -> None:
        self._name = calls.Scope().within("copied", None, None, None, None).name(KEY)
        self._row = self.world.owners_of(self._name)[0]
        self._judge = OrdinaryKey(self.world.history.of(self._row), durable=self.world.plan.durable)
        self.repeat(READ_SECONDS, self._read)
        self.repeat(self.random.choice(WRITE_SECONDS), self._write)

    def check(self) -> None:
        if not self.world.plan.durable or any(kind.damages for kind in self.world.plan.kinds):
            return
        for host in self._running_readers():
            for _ in range(round(RECOVERY_SECONDS / READ_SECONDS)):
                if self._get(host):
                    break
                self.world.cluster.run(READ_SECONDS)
            else:
                self._report(host, f"is not used for {RECOVERY_SECONDS} s, though all is healed")

    def _running_readers(self) -> list[Host]:
        return [host for host in self._readers if host.process in self.world.users()]

    def _scope(self, host: Host) -> calls.Scope:
        return host.scope.within("copied", list, None, None, None)

    def _read(self, host: Host) -> None:
        self._readers = self._running_readers()
        if len(self._readers) < self.count and host not in self._readers:
            self._readers.append(host)
        self._get(self.random.choice(self._readers))

    def _get(self, host: Host, *, again: bool = False) -> bool:
        """The steps of ``get``. Returns whether the copy was used. ``again``: a second one follows
        at once if the ring had to be asked."""
        scope = self._scope(host)
        copies = LocalCopies.of(host.scheduler, scope)
        due_ns = self.world.now_ns - nanoseconds(self._max_stale * SLOW_CLOCK)
        judge = partial(self._on_state, host, due_ns, self._own_writes[host], self._returned[host])

        def on_read(state: Any) -> None:
            judge(state)
            if again:
                self._get(host)

        state = copies.find(self._name, self._max_stale, host.process.state, scope)
        if state is not None:
            self.world.happened["gets from a local copy"] += 1
            judge(state)
        elif not host.process.paused:
            host.run(copies.read(scope, KEY, self._max_stale, None), on_read)
        return state is not None

    def _on_state(
        self, host: Host, due_ns: int, own_writes: int, returned: int, state: Any
    ) -> None:
        if isinstance(state, DynamoKVError):
            return
        value = state.value(self._scope(host), [], KEY)
        shown = Shown(
            [encode_value(it, CBOR) for it in (value if type(value) is list else [value])]
        )
        judge, wall_ms = self._judge, self.latest_wall_ms()
        self._report(host, judge.why_wrong(shown, due_ns, None, wall_ms))
        self._report(host, judge.expired(shown, host.process.clock.wall_ms()))
        if self.world.plan.durable and (wrong := judge.lacks(shown, own_writes, wall_ms)):
            self._report(host, f"is behind its own write: it {wrong}")
        if self.world.plan.durable and (wrong := judge.lacks(shown, returned, wall_ms)):
            self._report(host, f"goes back: it {wrong}")
        self._returned[host] |= judge.acknowledged(shown)

    def _write(self, host: Host) -> None:
        users = [self.host(it) for it in self.world.users() if it.ready and not it.paused]
        others = [it for it in users if it not in self._readers]
        if others and self.random.random() > OWN_WRITE_SHARE:
            host = self.random.choice(others)
        options = calls.writing(self._scope(host), self.random.choice(TTLS), None, None, None)
        self._values += 1
        if self.random.random() < DELETE_SHARE:
            call = calls.delete(options, KEY, None)
        else:
            call = calls.put(options, KEY, f"flag {self._values}", None)
        host.run(call, partial(self._on_written, host))

    def _on_written(self, host: Host, receipt: Receipt | DynamoKVError) -> None:
        if isinstance(receipt, Receipt) and not receipt.sloppy:
            minted = self._judge.history.named_by(receipt.context)
            self._own_writes[host] |= minted.bit if minted else 0
        if host in self._readers:
            self._get(host, again=True)

    def _report(self, host: Host, wrong: str) -> None:
        if wrong:
            text = f"the local copy in {host.process.name} {wrong}"
            self.world.history.report(Rule.COPIES, self._row, text)
