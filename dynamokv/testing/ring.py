"""A simulated ring for the tests of an application: real members in virtual time, with faults on
demand.

    with Ring(3) as ring:
        ring.partition(["n1"], ["n2", "n3"])
        ring["n1"].put("cart", ["tea"], consistency="ONE")
        ring["n2"].put("cart", ["milk"], consistency="ONE")
        ring.heal()

Rules:
    - The same seed gives the same run. Nothing depends on the clock or the load of this machine.
    - Time passes only during a wait: for a call, or in ``advance``, ``heal`` and ``restart``.
    - A mistake in a test raises a ``UsageError`` that says what to write instead.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Any, Final, Literal

from dynamokv import limits
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing import calls
from dynamokv.api.plumbing.handles import Closing
from dynamokv.api.scopes import scope_of
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.errors import ConfigError, JoinTimeout, UsageError, repr_of
from dynamokv.records.keys import partition_of
from dynamokv.ring.record_plan import due_regions
from dynamokv.ring.regions import Stage, stage_of
from dynamokv.runtime.process.readiness import LINKS_GRACE_SECONDS
from dynamokv.runtime.startup.client import core_settings
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.testing import places, time_skips
from dynamokv.testing.handles import SimulatedClient, SimulatedNode
from dynamokv.testing.locked_cluster import LockedCluster
from dynamokv.testing.participants import Participants, Which
from dynamokv.testing.session import SimulatedSession
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.machine import Machine
from dynamokv.testing.simulation.network import Place
from dynamokv.util.durations import Duration, in_seconds

HEAL_SECONDS: Final = 60.0
"""Timeout in virtual time. A member that is not up by then never will be."""


class Ring(Closing):
    """A simulated ring in virtual time. Its members ``n1``, ``n2``, ... each have a simulated
    machine.

    Args:
        members: number of members.
        seed: seed of all random choices.
        zones: the zone of each member, such as ``["a", "b", "c"]``.
        regions: the region of each member, such as ``["eu"] * 3 + ["us"] * 3``. The members in the
            region of ``n1`` create the ring, and the other members then join it.
        round_trip: seconds of a round trip between two regions, or between two zones if the ring
            has no regions. Either one number, or one for each pair: ``{("eu", "us"): 0.06, ...}``.
        settings: settings of all members, as for ``dynamokv.join``, for example
            ``durability="interval"``. The environment and configuration files have no effect.
            Read leases are off unless ``read_lease`` is given, so that a fault shows in the next
            read.

    Attributes:
        seed: the seed that was passed in.
        cluster: the underlying simulation, for faults that this class does not offer. It may change
            with any version.

    Raises:
        UsageError: an argument or a setting is invalid.
    """

    def __init__(
        self,
        members: int = 3,
        *,
        seed: int = 0,
        zones: Sequence[str] | None = None,
        regions: Sequence[str] | None = None,
        round_trip: places.RoundTrips = 0.0,
        **settings: Any,
    ) -> None:
        self._config = config_of(settings)
        count = _checked_count(members)
        in_zones = places.names_for(count, "zones", zones)
        in_regions = places.names_for(count, "regions", regions)
        configs = {
            f"n{number + 1}": placed(self._config, in_zones[number], in_regions[number])
            for number in range(count)
        }
        self.seed = _checked_seed(seed)
        self.cluster = cluster = Cluster(seed)
        cluster.network.latency.set(*LATENCY_NS)
        # ``_run`` lets virtual time pass. ``_run.busy()`` keeps other threads out, and raises if
        # the ring is closed. ``_run.note()`` adds a line to the report that ``story`` returns.
        # Links that break within ``_run.silently()`` send no notice, so peers learn of the break
        # only from missing heartbeats.
        self._run = run = LockedCluster(cluster)
        self._sides: list[list[str]] = []  # the names in each group of the present partition
        self._home = place_of(configs["n1"])  # the default region and zone of a process
        places.set_round_trips(cluster.network, round_trip, map(place_of, configs.values()))
        machines = {name: machine_of(cluster, name, config) for name, config in configs.items()}
        founders = [name for name in configs if configs[name].region == configs["n1"].region]
        seeds = [machines[name].address for name in founders]
        # Start all founders before any is ready, so that they create the ring together.
        nodes = {name: self._start(machines[name], configs[name], seeds) for name in founders}
        self._participants = Participants(nodes.values())
        self._wait_until_linked()
        run.note("ring", f"founded by {', '.join(founders)}")
        if len(founders) < count:
            self._participants.started = [
                nodes[name] if name in nodes else self._start(machines[name], config, seeds)
                for name, config in configs.items()
            ]
            self._wait_until_linked()
            self._wait_for_regions()

    # --- who is there -----------------------------------------------------------------------------

    @property
    def nodes(self) -> tuple[SimulatedNode, ...]:
        """The current members, including those that are down, but not those that have left or were
        removed."""
        return self._participants.nodes

    def __getitem__(self, which: int | str) -> SimulatedNode:
        """Return a member by its index, from 0, or by its name, such as ``"n1"``. Raises
        ``UsageError`` if there is no such member."""
        return self._participants.node(which)

    def __iter__(self) -> Iterator[SimulatedNode]:
        return iter(self.nodes)

    def __len__(self) -> int:
        return len(self.nodes)

    def _describe(self) -> str:
        return f"of {len(self)} members, seed {self.seed}"

    def nodes_in(self, place: str) -> tuple[SimulatedNode, ...]:
        """Return the current members of a region or a zone. Raises ``UsageError`` if there is no
        such place."""
        known = self.cluster.network.places
        name = places.checked_name(place, known.values())
        return tuple(node for node in self.nodes if name in known[node.address])

    def client(
        self, nodes: Iterable[Which] | None = None, *, timeout: Duration = 10.0, **settings: Any
    ) -> SimulatedClient:
        """Return a new, connected client, like ``dynamokv.connect``. Clients are named ``c1``,
        ``c2``, ...

        Args:
            nodes: the members that it connects to first; by default all.
            timeout: how long the client may take to connect, in seconds of virtual time.
            settings: any other field of ``ClientConfig``. ``region`` and ``zone`` also say where
                the client runs; by default beside the first member.

        Raises:
            JoinTimeout: no member in ``nodes`` answered.
        """
        seconds = calls.milliseconds("timeout", timeout) / 1000
        known = [
            self._participants.find(which) for which in (self.nodes if nodes is None else nodes)
        ]
        config = ClientConfig.load(
            ClientConfig(
                nodes=tuple(participant.address for participant in known),
                cluster=self.nodes[0].config.cluster,
            ),
            **settings,
        )
        with self._run.busy():
            name = f"c{len(self._participants.clients) + 1}"
            self._place(f"{name}:1", config)  # a simulated address is the name, with port 1
            process = self.cluster.client(name, *config.nodes, **client_settings(config))
            session = SimulatedSession(self._run, process)
            client = SimulatedClient(session, scope_of(config, process.clock), config)
            self._participants.clients.append(client)
            session.serve(seconds)  # lets time pass until the client is ready
        return client

    def add(self, *, zone: str | None = None, region: str | None = None) -> SimulatedNode:
        """Add a member with the settings of the other members. ``member.leave()`` takes it out
        again.

        Args:
            zone: its zone.
            region: its region; by default that of the first member.

        Returns:
            The new member, once it has copied its share of the data and serves requests. In a new
            region, members own no data until ``n`` of them have been added.

        Raises:
            JoinTimeout: the member has not joined within 60 s of virtual time.
        """
        with self._run.busy():
            participants = self._participants
            _checked_count(len(self) + 1)
            name = f"n{len(participants.started) + 1}"
            seeds = [node.address for node in self.nodes]
            if region is None:
                region = self._home.region or None
            config = placed(self._config, zone, region)
            self._place(f"{name}:1", config)  # may raise, so create the machine afterwards
            node = self._start(machine_of(self.cluster, name, config), config, seeds)
            participants.started.append(node)
            self._run.note(name, "joins")
            node.session.serve(HEAL_SECONDS)
            self._run.until(participants.all_linked, LINKS_GRACE_SECONDS)
            self._wait_for_regions()
        return node

    # --- faults -----------------------------------------------------------------------------------

    def partition(self, *groups: Iterable[Which]) -> None:
        """Partition the network, so that no message passes between the groups.

        The new partition replaces any earlier one, and ends ``cut_off``. Members need about a
        second to detect it (``advance(2)``); until then, they wait for replies that never arrive.

        Args:
            groups: lists of members and clients, as objects, names or indexes. A single group is
                cut off from all other members. A process that is in no group reaches all groups.

        Raises:
            UsageError: a group is empty, or a member is unknown or listed twice.
        """
        sides = self._participants.sides(groups)
        with self._run.busy():
            network = self.cluster.network
            self._sides = sides
            addresses = [[self._participants.find(name).address for name in side] for side in sides]
            with self._run.silently():
                network.cuts.clear()
                network.isolated.clear()
                network.partition(*addresses)
            self._run.note("ring", f"partition {_shown(sides)}")

    def cut_off(self, place: str, *, one_way: bool = False) -> None:
        """Cut a region or a zone off from all others until ``heal``. The cut includes the clients
        in that place, and processes that are added to it later. Earlier cuts stay.

        Args:
            place: the name of the region or the zone.
            one_way: only the messages that leave the place are lost. Messages to the place still
                arrive for a second, until the connections time out. So its members store writes
                that they cannot acknowledge.

        Raises:
            UsageError: no member or client is in such a place.
        """
        network = self.cluster.network
        name = places.checked_name(place, network.places.values())
        with self._run.busy():
            with self._run.silently():
                network.cut_off(name, one_way=one_way)
            self._run.note("ring", f"{name} is cut off{' one way' if one_way else ''}")

    def crash(self, node: Which, *, power: bool = True) -> None:
        """Crash a member. ``restart`` or ``heal`` starts it again.

        Args:
            node: the member, as an object, a name or an index.
            power: True cuts the machine's power, which loses writes that were not synced to disk.
                False only kills the process, which loses no acknowledged write.

        Raises:
            UsageError: the member is unknown, or is down already.
        """
        session = self._participants.member(node)
        with self._run.busy():
            if session.state == "down":
                raise UsageError(
                    f"{session.name} is down already: ring.restart({session.name!r}) starts it"
                )
            if power:
                with self._run.silently():
                    self.cluster.power_cut(session.process)
            else:
                self.cluster.kill(session.process)
            session.end_leases()  # the locks that the process held are lost
            self._run.note(session.name, "lost its power" if power else "was killed")

    def restart(self, node: Which) -> None:
        """Start a member from its disk, and wait until it serves requests.

        Args:
            node: the member, as an object, a name or an index. A running member is stopped cleanly
                first.

        Raises:
            JoinTimeout: the member is not ready within 60 s of virtual time.
            JoinRefused: the member has left the ring, or was removed.
        """
        session = self._participants.member(node)
        with self._run.busy():
            session.stop()
            session.start()
            session.serve(HEAL_SECONDS)
            self._run.until(self._participants.all_linked, LINKS_GRACE_SECONDS)

    def pause(self, node: Which) -> None:
        """Freeze a member's process, as SIGSTOP does. Messages to the member wait until ``resume``,
        and after about a second the other members consider it down.

        Args:
            node: the member, as an object, a name or an index.

        Raises:
            UsageError: the member is unknown, or is paused already.
            ClosedError: the member is down.
        """
        session = self._participants.member(node)
        with self._run.busy():
            session.running()  # raises if the member is down, or is paused already
            self.cluster.pause(session.process)
            self._run.note(session.name, "paused")

    def resume(self, node: Which) -> None:
        """Continue a paused member, which then handles all waiting messages.

        Args:
            node: the member, as an object, a name or an index.

        Raises:
            UsageError: the member is unknown, or is not paused.
        """
        session = self._participants.member(node)
        with self._run.busy():
            if session.state != "paused":
                raise UsageError(f"cannot resume {session.name}: it is {session.state}, not paused")
            self.cluster.resume(session.process)
            self._run.note(session.name, "resumed")

    def heal(self) -> None:
        """End all partitions and cuts, resume paused members, start stopped members, and wait until
        all processes reach each other. Round trips stay as they are.

        This does not repair data. Replicas that missed writes catch up later, as in production.

        Raises:
            JoinTimeout: some member is not up within 60 s of virtual time.
        """
        with self._run.busy():
            self._run.note("ring", "heal")
            self._sides = []
            self.cluster.network.heal()
            for session in self._participants.sessions:
                if session.state == "paused":
                    self.cluster.resume(session.process)
            for node in self.nodes:
                if node.session.state == "down":
                    node.session.start()
            self._wait_until_linked()

    # --- time -------------------------------------------------------------------------------------

    @property
    def seconds(self) -> float:
        """Virtual time since the start of the members."""
        return self._run.seconds

    def advance(self, seconds: Duration) -> None:
        """Let ``seconds`` of virtual time pass: values expire, disks sync, and faults are detected.

        If ``seconds`` is more than 15 minutes, only short stretches are simulated, and the clocks
        skip the time between them. So a simulated week takes about a second. Locks that are being
        renewed stay held.

        Raises:
            UsageError: ``seconds`` is not a positive number.
        """
        with self._run.busy():
            seconds = _checked_seconds(in_seconds(seconds))
            # While a member is away, no time is skipped until ``remove_after`` has passed.
            all_present = all(node.session.state == "up" and node.session.linked for node in self)
            exact_seconds = 0.0 if all_present else self._config.remove_after or 0.0
            time_skips.advance(self._run, self._participants.sessions, seconds, exact_seconds)

    # --- what it looks like -----------------------------------------------------------------------

    def owners(
        self,
        key: calls.Key,
        *,
        bucket: calls.Key | None = None,
        kind: Literal["ordinary", "ordered", "counter"] = "ordinary",
    ) -> list[SimulatedNode]:
        """Return the members that store a key, including those that are down, in the order in
        which ``explain`` lists them. No time passes.

        Args:
            kind: ``"ordered"`` for a partition key, or ``"counter"`` for the key of a counter.

        Raises:
            UsageError: the key or the name of the bucket is invalid.
        """
        scope = Internals(self[0] if bucket is None else self[0].bucket(bucket)).scope
        if kind == "ordered":
            name = scope.ordered(key).prefix
        elif kind in ("ordinary", "counter"):
            name = (scope.counters() if kind == "counter" else scope).name(key)
        else:
            raise UsageError(
                f"kind must be 'ordinary', 'ordered' or 'counter', not {repr_of(kind)}"
            )
        by_id = {node.session.process.state.node_id: node for node in self._participants.started}
        views = [node.session.process.state.ring for node in self.nodes]
        newest = max(views, key=attrgetter("epoch"))
        row, _ = newest.locate(name)
        return [by_id[owner] for owner in newest.owners[partition_of(row)]]

    def status(self) -> dict[str, Any]:
        """Return the state of the simulation as a dict with the keys ``seed``, ``seconds``,
        ``partition``, ``nodes`` and ``clients``."""
        return {
            "seed": self.seed,
            "seconds": self.seconds,
            "partition": [list(side) for side in self._sides],
            "nodes": {node.name: self._participants.phase_of(node) for node in self.nodes},
            "clients": {
                client.name: self._participants.phase_of(client)
                for client in self._participants.clients
            },
        }

    def story(self) -> list[str]:
        """Return lines of text for a test report: the state of all members and clients, then the
        last 40 calls and faults, each with its virtual time in seconds."""
        participants = self._participants.members_and_clients
        states = [f"{participant.name} {participant.session.state}" for participant in participants]
        if self._sides:
            states.append(f"partition {_shown(self._sides)}")
        states += [f"{name} cut off" for name in self.cluster.network.isolated]
        head = f"seed {self.seed}, {self.seconds:.4f} s of virtual time: {', '.join(states)}"
        return [head, *self._run.log]

    def close(self) -> None:
        """Stop all processes. Afterwards, calls on the ring, its members and its clients raise
        ``ClosedError``."""
        with self._run.lock:
            for session in self._participants.sessions:
                session.stop()
            self._run.closed = True

    # --- inside -----------------------------------------------------------------------------------

    def _start(self, machine: Machine, config: NodeConfig, seeds: list[str]) -> SimulatedNode:
        """Start a member on a new machine."""
        self._place(machine.address, config)
        process = self.cluster.start(machine, **member_settings(config, seeds))
        scope = scope_of(config, machine.clock)
        return SimulatedNode(SimulatedSession(self._run, process), scope, config)

    def _place(self, address: str, config: NodeConfig | ClientConfig) -> None:
        """Put a process where its settings say. If they name no region or zone, it runs beside the
        first member."""
        network = self.cluster.network
        named = place_of(config)
        # ``site`` is the region, or else the zone. So it is empty if the settings name neither.
        place = Place(named.region or self._home.region, named.zone) if named.site else self._home
        places.require_round_trips(network, [*network.places.values(), place])
        network.place(address, region=place.region, zone=place.zone)

    def _wait_for_regions(self) -> None:
        """Wait until each region that has enough members has copied its data. A fault may prevent
        that, so give up silently after ``HEAL_SECONDS``."""

        def have_copied() -> bool:
            # ``due_regions`` are those that have enough members, and have yet to begin copying.
            records = [node.session.process.state.ring.topology for node in self.nodes]
            return not any(
                due_regions(record, record.region_of.keys())
                or any(stage_of(record, name) is Stage.COPYING for name in record.regions)
                for record in records
                if record is not None and record.regions
            )

        self._run.until(have_copied, HEAL_SECONDS)

    def _wait_until_linked(self) -> None:
        if not self._run.until(self._participants.all_linked, HEAL_SECONDS):
            raise JoinTimeout(
                f"the simulated ring is not connected after {HEAL_SECONDS:g} s of virtual time: "
                f"{self.status()['nodes']}"
            )


RingFactory = Callable[..., Ring]
"""The fixture ``dynamokv_ring``. It takes the arguments of ``Ring``, and uses the test's seed."""


def _shown(sides: list[list[str]]) -> str:
    return " | ".join(", ".join(side) for side in sides)


LATENCY_NS: Final = (100_000, 5_000_000, 4)
"""Latency of a message, as in a local network: 0.1 ms to 5 ms, and mostly below 1 ms. The latency
is random, so each seed has its own order of events. The numbers are the least and the greatest
latency, and the skew: 1 is uniform, and a larger one makes long latencies rarer."""

COMMIT_NS: Final = (100_000, 10_000_000, 4)
"""Latency of an fsync: 0.1 ms to 10 ms, in the same form as ``LATENCY_NS``."""

PARTITIONS: Final = 32
"""Fewer partitions than a real ring has by default. Anti-entropy compares every partition each
minute, which is most of the work of an idle ring. A test has few keys, and may simulate hours."""

_OURS: Final = frozenset(
    {"address", "advertise", "seeds", "data_dir", "engine", "expect_members", "insecure"}
)
"""Settings that a test may not give, because the simulation provides the network and the disks."""


def _checked_count(members: object) -> int:
    if isinstance(members, bool) or not isinstance(members, int):
        raise UsageError(
            f"members must be an integer, the number of members, not {repr_of(members)}"
        )
    if not 1 <= members <= limits.MEMBERS_MAX:
        raise UsageError(
            f"members must be from 1 to {limits.MEMBERS_MAX:,}, not {repr_of(members)}"
        )
    return members


def _checked_seed(seed: object) -> int:
    # The seed is used as text, and Python's ``str`` refuses an integer of more digits.
    if isinstance(seed, bool) or not isinstance(seed, int) or abs(seed) >= 10**4300:
        raise UsageError(f"seed must be an integer of up to 4,300 digits, not {repr_of(seed)}")
    return seed


def _checked_seconds(seconds: object) -> float:
    if (
        isinstance(seconds, bool)
        or not isinstance(seconds, (int, float))
        or not 0 < seconds < limits.DURATION_MS_MAX / 1000
    ):
        raise UsageError(f"advance() needs a positive number of seconds, not {repr_of(seconds)}")
    return seconds


def config_of(settings: dict[str, Any]) -> NodeConfig:
    """The configuration of all members. Raises ``ConfigError`` as ``dynamokv.join`` does."""
    ours = sorted(_OURS & settings.keys())
    if ours:
        raise ConfigError(
            f"{', '.join(ours)} cannot be set for a simulated ring, which provides its own "
            "network and disks"
        )
    return NodeConfig.load(NodeConfig(partitions=PARTITIONS, read_lease=0.0), **settings)


def placed(config: NodeConfig, zone: str | None, region: str | None) -> NodeConfig:
    """The configuration of a member in this zone and region. ``None`` leaves that setting as it
    is."""
    named: dict[str, Any] = {"zone": zone, "region": region}
    given = {setting: name for setting, name in named.items() if name is not None}
    return NodeConfig.load(config, **given) if given else config


def place_of(config: NodeConfig | ClientConfig) -> Place:
    """The region and the zone that a configuration names."""
    return Place(config.region or "", config.zone or "")


def member_settings(config: NodeConfig, addresses: list[str]) -> dict[str, Any]:
    """The settings of a member's protocol core, without its address."""
    known = {"seeds": tuple(addresses), "expect_members": len(addresses)}
    given = core_settings(config, zone=config.zone or "", **known)._asdict()
    del given["address"]
    return given


def client_settings(config: ClientConfig) -> dict[str, Any]:
    """The settings of a client's protocol core, without its seeds."""
    given = core_settings(config)._asdict()
    del given["seeds"]
    return given


def machine_of(cluster: Cluster, name: str, config: NodeConfig) -> Machine:
    """A machine for a member with this configuration."""
    options = LSMOptions(memtable_bytes=config.memtable_bytes, cache_bytes=config.cache_bytes)
    machine = cluster.machine(name, options=options, durability=config.durability)
    machine.commit_latency.set(*COMMIT_NS)
    machine.fsync_interval_seconds = config.fsync_interval
    machine.clock_drift_max_ms = round(config.max_clock_drift * 1000)
    return machine
