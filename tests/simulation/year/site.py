"""A small site that lives through one fault after another, under steady traffic.

A table can only grow in a process that lives long, and a row only on a disk that does. So of the
four members, the *elder* never stops, and the *resident* is never replaced. One client stays for
the whole year too, and the others come and go.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import count
from random import Random
from typing import Final

from dynamokv import ClientConfig, NodeConfig, QuorumError
from dynamokv.api.scopes import scope_of
from dynamokv.testing.handles import SimulatedClient, SimulatedNode
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.ring import client_settings, member_settings
from dynamokv.testing.session import SimulatedSession
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.wire.messages import Management

CONFIG: Final = NodeConfig(partitions=4, tombstone_grace=12, remove_after=5, leave_on_exit=True)
"""Few partitions and short periods, so that a fault and its repair take seconds."""

SEEDS: Final = ["elder:1", "resident:1"]
ROUND_SECONDS: Final = 1.0
CALLS_PER_ROUND: Final = 4
WAIT_SECONDS: Final = 300.0
"""A ring that has not recovered from one fault by then never will."""

Store = SimulatedNode | SimulatedClient


class Site:
    """The ring and its applications.

    Attributes:
        members: the elder, the resident, and two hosts that are replaced.
        happened: counts the faults, the calls, and those that have failed.
    """

    def __init__(self, seed: int) -> None:
        self.cluster = Cluster(seed, memory=True)
        self.happened: Counter[str] = Counter()
        self._run = LockedCluster(self.cluster)
        self._random = Random(f"{seed} year")
        self._numbers = count(10_000)  # of equal length, so that names do not grow
        self.members = [self._member(name) for name in ("elder", "resident", "", "")]
        self._wait_until_whole()
        self.client, self._visitor = self._client(), self._client()
        self._watch, self._news = self.client.watch("busy"), self.members[0].subscribe("news")
        self.client.put("rare", 0)

    # --- faults -----------------------------------------------------------------------------------

    def live_through_event(self) -> None:
        """One fault, with traffic during it and after it."""
        events = {self._kill: 10, self._restart: 4, self._deploy: 4, self._lose_host: 2}
        self._random.choices(list(events), list(events.values()))[0]()
        self._wait_until_whole()
        if self._random.random() < 0.25:
            self._replace_visitor()
        # Now and then, long enough for the ring to collect what is dead.
        self.serve(25 if self._random.random() < 0.03 else 1)

    def _kill(self) -> None:
        member = self._random.choice(self.members[1:])
        self._random.choice((self.cluster.kill, self.cluster.power_cut))(member.session.process)
        self._start_again(member, "kills")

    def _restart(self) -> None:
        member = self._random.choice(self.members[1:])
        member.close()
        self._start_again(member, "restarts")

    def _start_again(self, member: SimulatedNode, event: str) -> None:
        self.happened[event] += 1
        member.session.end_leases()
        self.serve(1)
        member.session.start()

    def _deploy(self) -> None:
        """A new host starts, and an old one hands over, as under ``leave_on_exit``."""
        self.happened["deploys"] += 1
        self.members.append(self._member())
        self._wait_until_whole()
        old = self.members.pop(2)
        old._manage(Management.HAND_OVER, [old.node_id], WAIT_SECONDS)
        old.close()
        del self.cluster.machines[old.name]

    def _lose_host(self) -> None:
        dead = self.members.pop(self._random.choice((2, 3)))
        self.cluster.power_cut(dead.session.process)
        del self.cluster.machines[dead.name]
        self.serve(1)
        cure = self._random.choice(("removed", "removed by the ring", "replaced at its address"))
        self.happened[f"dead hosts {cure}"] += 1
        if cure == "removed":
            self.client.remove(dead.address, timeout=WAIT_SECONDS)
        self.members.append(self._member(address=dead.address if "address" in cure else ""))

    def _replace_visitor(self) -> None:
        """A client ends, with a lock, a watch and a subscription, and another one starts."""
        visitor, name = self._visitor, self._name()
        self._try(lambda: visitor.lock(name, ttl=5).acquire())
        self._try(lambda: (visitor.watch(name), visitor.subscribe(name)))
        self._use(visitor)
        self._random.choice((self.cluster.kill, self.cluster.stop))(visitor.session.process)
        visitor.session.end_leases()
        del self.cluster.machines[visitor.name]
        self._visitor = self._client()

    # --- traffic ----------------------------------------------------------------------------------

    def serve(self, rounds: int) -> None:
        """Let a random process make some calls in each round."""
        for _ in range(rounds):
            stores = [*self.members, self.client, self._visitor]
            self._use(self._random.choice([it for it in stores if it.session.process.alive]))
            self.cluster.run(ROUND_SECONDS)
            while self._news.get(timeout=0.001) is not None:
                self.happened["messages received"] += 1

    def _use(self, store: Store) -> None:
        name, number = self._name(), next(self._numbers)
        deleted, sets, atomic = store.bucket("deleted"), store.sets("sets"), store.atomic("atomic")

        def hold(lock_name: str) -> None:
            with store.lock(lock_name, ttl=5):
                pass

        calls = (
            lambda: store.put("busy", number),
            lambda: store.update("updated", lambda _: number, resolver="latest"),
            lambda: [store.get("rare") for _ in range(10)],
            lambda: self._random.random() < 0.1 and store.put("rare", number),
            lambda: store.bucket("expiring").put(name, number, ttl=5),
            lambda: (deleted.put(name, 1, ttl=60), deleted.delete(name)),
            lambda: (sets.add("busy", name), sets.discard("busy", *sets.get("busy") - {name})),
            lambda: store.sets("expiring sets", ttl=5).add(name, number),
            lambda: atomic.incr("busy"),
            lambda: store.atomic("expiring atomic").put(name, number, ttl=5),
            lambda: (atomic.put(name, number, ttl=60), atomic.delete(name)),
            lambda: (hold("busy"), hold(name)),
            lambda: store.publish("news", number),
        )  # fmt: skip
        for _ in range(CALLS_PER_ROUND):
            self._try(calls[self.happened["calls"] % len(calls)])

    def _try(self, call: Callable[[], object]) -> None:
        self.happened["calls"] += 1
        try:
            call()
        except QuorumError:
            self.happened["failed calls"] += 1

    # --- processes --------------------------------------------------------------------------------

    def _name(self) -> str:
        return f"n{next(self._numbers) + 990_000}"

    def _member(self, name: str = "", address: str = "") -> SimulatedNode:
        machine = self.cluster.machine(name or self._name(), address=address)
        process = self.cluster.start(machine, **member_settings(CONFIG, SEEDS))
        session = SimulatedSession(self._run, process)
        return SimulatedNode(session, scope_of(CONFIG, machine.clock), CONFIG)

    def _client(self) -> SimulatedClient:
        config = ClientConfig(nodes=tuple(SEEDS))
        process = self.cluster.client(self._name(), *SEEDS, **client_settings(config))
        session = SimulatedSession(self._run, process)
        session.serve(WAIT_SECONDS)
        return SimulatedClient(session, scope_of(config, process.clock), config)

    def _wait_until_whole(self) -> None:
        def is_whole() -> bool:
            record = self.members[0].session.process.state.ring.topology
            return (
                all(member.session.linked for member in self.members)
                and len(record.members) == len(self.members)
                and not any(record.moves)
            )

        self.cluster.run_until(is_whole, WAIT_SECONDS, every=0.1)
