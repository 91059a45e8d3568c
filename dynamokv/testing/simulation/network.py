"""The simulated network between processes. It behaves as ``transport.zeromq`` does, with faults on
demand.

Rules:

- A process keeps a *link* to each address that it connects to. A broken link tries to reconnect
  forever. The other end knows that connection by a *route*, as a ROUTER socket of ZeroMQ does. A
  *frame*, which is one encoded message, leaves on the sender's own link to the peer, or else on the
  route by which the peer's frames arrive. Without either, ``send`` returns False.
- Frames in one direction of a connection arrive in order, or not at all. Only an injected fault
  delays a frame beyond later ones, or repeats it. This imitates real frames that had waited in the
  queue of a broken connection.
- If a connection breaks, its frames in flight are lost. So are frames that are sent into it before
  the break is noticed.
- An address may have a ``Place``. Its *site* is its region, or else its zone. Between two sites, a
  frame takes half a round trip more, and a new connection takes ``CONNECT_ROUND_TRIPS`` round trips
  more. Distance is no fault, so it outlasts ``heal``.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import permutations, product
from random import Random
from typing import Final, NamedTuple, Protocol

from dynamokv.limits import FRAME_BYTES_MAX, SEND_QUEUE_FRAMES
from dynamokv.ports import ROUTE_BYTES
from dynamokv.testing.simulation.chance import Chance, Delay
from dynamokv.testing.simulation.schedule import MILLISECOND, SECOND, Schedule, nanoseconds

LATENCY_NS: Final = MILLISECOND // 2
CONNECT_NS: Final = 1 * MILLISECOND
NOTICE_NS: Final = 1 * MILLISECOND
LATE_NS: Final = 10 * SECOND
"""The defaults of a ``Network``'s ``latency``, ``connect_ns``, ``notice_ns`` and ``lateness``."""

FROM_OWNER: Final = 0
TO_OWNER: Final = 1
"""The two directions of a link. They are indexes into its ``under_way`` and ``arrives_ns``."""

CONNECT_ROUND_TRIPS: Final = 3
"""The round trips that a new connection takes: the handshake of TCP, the greeting of ZeroMQ, and
the handshake of ZeroMQ."""

ONE_WAY_NOTICE_NS: Final = 1 * SECOND
"""The time after which a connection breaks if it is cut in one direction only. Such a connection
lasts until its heartbeats time out."""


class Place(NamedTuple):
    """Where a process runs. Either name may be empty."""

    region: str = ""
    zone: str = ""

    @property
    def site(self) -> str:
        """The name that decides distances: the region, or the zone if there is no region."""
        return self.region or self.zone


class EndpointListener(Protocol):
    """The owner of an endpoint, which gets its frames and link events."""

    def on_frame(self, source: bytes, frame: bytes) -> None:
        """A frame arrived, by the link or the route ``source``."""

    def on_link(self, peer: bytes, up: bool) -> None:
        """The link to a peer works, or broke."""


class SimulatedLink:
    """A connection from ``owner`` to an address, which reconnects forever.

    Attributes:
        to: the other end, while connected.
        route: the name of this connection at the other end.
        made_ns: when it was connected.
        under_way: number of frames in flight, for each direction.
        arrives_ns: for each direction, when its last frame arrives. The next one comes later.
    """

    __slots__ = ("address", "arrives_ns", "made_ns", "name", "owner", "route", "to", "under_way")

    def __init__(self, owner: Endpoint, name: bytes, address: str) -> None:
        self.owner = owner
        self.name = name
        self.address = address
        self.to: Endpoint | None = None
        self.route = b""
        self.made_ns = 0
        self.arrives_ns = [0, 0]
        self.under_way = [0, 0]


class Endpoint:
    """``ports.Transport`` of one process."""

    def __init__(self, network: Network, address: str, listener: EndpointListener) -> None:
        self.network = network
        self.address = address
        self.listener = listener
        self.links: dict[bytes, SimulatedLink] = {}
        self.routes: dict[bytes, SimulatedLink] = {}
        self.news: list[tuple[bytes, bool]] = []  # links that went up or down, yet to be reported
        self._remembered: dict[bytes, bytes] = {}  # by peer, the route on which its frames arrive

    def connect(self, peer: bytes, address: str) -> None:
        """Keep a link to this address under this name."""
        link = self.links.get(peer)
        if link is None or link.address != address:
            self.disconnect(peer)
            self.links[peer] = link = SimulatedLink(self, peer, address)
            self.network.update_link(link)

    def disconnect(self, peer: bytes) -> None:
        """Drop the link, if there is one."""
        link = self.links.pop(peer, None)
        if link is not None and link.to is not None:
            self.network.unmake(link)

    def send(self, peer: bytes, frame: bytes) -> bool:
        """Send a frame. Returns False if the peer cannot be reached."""
        if len(frame) > FRAME_BYTES_MAX:
            return False
        link = self.links.get(peer)
        if link is not None and link.to is not None:
            return self.network.carry(link, FROM_OWNER, source=self, target=link.to, frame=frame)
        link = self.routes.get(self._remembered.get(peer, peer))
        return link is not None and self.network.carry(
            link, TO_OWNER, source=self, target=link.owner, frame=frame
        )

    def remember(self, peer: bytes, route: bytes) -> None:
        """Frames of this peer arrive by this route, so answers take it."""
        self._remembered[peer] = route

    def has_failed(self, peer: bytes) -> bool:
        """Whether this link has tried to connect, and makes no progress."""
        link = self.links.get(peer)
        return link is not None and link.to is None and not self.network.accepts(link)


class Network:
    """All connections, and the frames in flight.

    Attributes:
        latency: the delay of a frame. ``latencies`` overrides it for single pairs of a source and a
            target address.
        bytes_per_second: bandwidth of each direction of a connection; 0 for no limit.
        drop, duplicate: probability of each fault for a frame.
        reorder: probability that a frame overtakes earlier ones.
        late, lateness: probability that a frame arrives long after all others, and its delay.
        refuse: probability that the send queue is full.
        connect_ns: time to connect.
        notice_ns: time to notice a broken connection.
        cuts: pairs of addresses. Nothing gets from the first to the second.
        silent: addresses of frozen processes. Their kernel receives frames, but they send no
            heartbeats, so all of their links break.
        sent, lost, refused: numbers of frames.
        places: the region and zone of each address. An address without a place is near to all
            others.
        round_trips_ns: the round-trip time for each pair of sites, under both orders of the pair.
            Pairs without an entry use ``round_trip_ns``.
        isolated: the zones and regions that are cut off, and whether only in one direction.
        bytes_between: bytes of the frames sent, by the sites of their source and their target.
        on_send: a hook for tests, which gets each frame that is sent, and its source.
    """

    def __init__(self, schedule: Schedule, seed: object = 0) -> None:
        def stream(family: str) -> Random:
            return Random(f"{seed} network {family}")

        self.schedule = schedule
        self.latency = Delay(stream("latency"), LATENCY_NS, LATENCY_NS)
        self.latencies: dict[tuple[str, str], Delay] = {}
        self.bytes_per_second = 0
        self.drop = Chance(stream("drop"))
        self.duplicate = Chance(stream("duplicate"))
        self.reorder = Chance(stream("reorder"))
        self.late = Chance(stream("late"))
        self.lateness = Delay(stream("lateness"), LATE_NS // 10, LATE_NS)
        self.refuse = Chance(stream("refuse"))
        self.connect_ns = CONNECT_NS
        self.notice_ns = NOTICE_NS
        self.cuts: dict[tuple[str, str], None] = {}
        self.silent: dict[str, None] = {}
        self.sent = self.lost = self.refused = 0
        self.places: dict[str, Place] = {}
        self.round_trip_ns = 0
        self.round_trips_ns: dict[tuple[str, str], int] = {}
        self.isolated: dict[str, bool] = {}
        self.bytes_between: Counter[tuple[str, str]] = Counter()
        self.on_send: Callable[[Endpoint, bytes], None] = lambda _endpoint, _frame: None
        self._at: dict[str, Endpoint] = {}  # the running processes, by address
        self._made = 0  # counts the connections, to give each a new route

    # --- processes --------------------------------------------------------------------------------

    def add(self, address: str, listener: EndpointListener) -> Endpoint:
        """Add a process that listens at this address."""
        assert address not in self._at, f"{address} is in use"
        endpoint = self._at[address] = Endpoint(self, address, listener)
        self.review()
        return endpoint

    def remove(self, endpoint: Endpoint) -> None:
        """Remove a process and its connections. Frames that it has sent are still in flight."""
        del self._at[endpoint.address]
        for link in endpoint.links.values():
            if link.to is not None:
                link.to.routes.pop(link.route, None)
                link.to = None
        endpoint.links.clear()
        endpoint.routes.clear()
        self.review()

    def is_taken(self, address: str) -> bool:
        """Whether a process listens at this address."""
        return address in self._at

    # --- places -----------------------------------------------------------------------------------

    def place(self, address: str, *, region: str = "", zone: str = "") -> None:
        """Put an address into a region and a zone, before its process starts. If that region or
        zone is cut off, so is the address."""
        self.places[address] = Place(region, zone)
        self._cut_isolated()

    def set_round_trip(self, seconds: float, between: tuple[str, str] | None = None) -> None:
        """Set the round trip between two sites, or without ``between`` the default for all
        pairs."""
        if between is None:
            self.round_trip_ns = nanoseconds(seconds)
        else:
            one, other = between
            self.round_trips_ns[one, other] = self.round_trips_ns[other, one] = nanoseconds(seconds)

    def distance_ns(self, source: str, target: str) -> int:
        """The extra round-trip time between two addresses that results from their places."""
        sites = self._sites(source, target)
        if sites is None or sites[0] == sites[1]:
            return 0
        return self.round_trips_ns.get(sites, self.round_trip_ns)

    def cut_off(self, name: str, *, one_way: bool = False) -> None:
        """Cut the network between a region or zone and all other places. With ``one_way``, only
        frames that leave the place are lost. Frames to the place arrive until the connections
        break."""
        self.isolated[name] = one_way and self.isolated.get(name, True)
        self._cut_isolated()

    def reconnect(self, name: str) -> None:
        """End ``cut_off`` for this place, and all other cuts between it and the outside. Places
        that are themselves cut off stay so."""
        self.isolated.pop(name, None)
        for inside, outside in self._across(name):
            self.cuts.pop((inside, outside), None)
            self.cuts.pop((outside, inside), None)
        self._cut_isolated()
        self.review()

    def _sites(self, source: str, target: str) -> tuple[str, str] | None:
        here = self.places.get(source)
        there = self.places.get(target)
        return None if here is None or there is None else (here.site, there.site)

    def _across(self, name: str) -> list[tuple[str, str]]:
        """All pairs of an address in this region or zone and an address outside it."""
        inside = [address for address, place in self.places.items() if name in place]
        return list(product(inside, [address for address in self.places if address not in inside]))

    def _cut_isolated(self) -> None:
        for name, one_way in self.isolated.items():
            for inside, outside in self._across(name):
                self.cuts[inside, outside] = None
                if not one_way:
                    self.cuts[outside, inside] = None
        if self.isolated:
            self.review()

    # --- faults -----------------------------------------------------------------------------------

    def cut(self, one: str, other: str) -> None:
        """Cut the network between two addresses, in both directions."""
        self.partition([one], [other])

    def mend(self, one: str, other: str) -> None:
        """End a cut between two addresses."""
        self.reunite([one], [other])

    def partition(self, *sides: list[str]) -> None:
        """Cut the network between the addresses of different sides."""
        for side, other in permutations(sides, 2):
            self.cuts.update(dict.fromkeys(product(side, other)))
        self.review()

    def reunite(self, *sides: list[str]) -> None:
        """End a partition."""
        for side, other in permutations(sides, 2):
            for pair in product(side, other):
                self.cuts.pop(pair, None)
        self.review()

    def silence(self, address: str, *, silent: bool) -> None:
        """Stop or resume the heartbeats of this address."""
        if silent:
            self.silent[address] = None
        else:
            self.silent.pop(address, None)
        self.review()

    def heal(self) -> None:
        """End all faults and cuts. ``latency`` and the distances between places stay."""
        for chance in (self.drop, self.duplicate, self.reorder, self.late, self.refuse):
            chance.share = 0.0
        self.latencies.clear()
        self.cuts.clear()
        self.isolated.clear()
        self.review()

    # --- frames -----------------------------------------------------------------------------------

    def carry(
        self, link: SimulatedLink, way: int, source: Endpoint, target: Endpoint, frame: bytes
    ) -> bool:
        """Send a frame over a working connection. ``way``: ``FROM_OWNER`` or ``TO_OWNER``."""
        full = link.under_way[way] >= SEND_QUEUE_FRAMES
        if full or (self.refuse.share and self.refuse.strikes()):
            self.refused += 1
            return False
        self.sent += 1
        self.on_send(source, frame)
        if self.places and (sites := self._sites(source.address, target.address)):
            self.bytes_between[sites] += len(frame)
        copies = 2 if self.duplicate.share and self.duplicate.strikes() else 1
        for _ in range(copies):
            if self.drop.share and self.drop.strikes():
                self.lost += 1
            else:
                self._carry(link, way, source, target, frame)
        return True

    def is_quiet(self) -> bool:
        """Whether no frame is in flight."""
        links = (link for endpoint in self._at.values() for link in endpoint.links.values())
        return not any(any(link.under_way) for link in links)

    def _carry(
        self, link: SimulatedLink, way: int, source: Endpoint, target: Endpoint, frame: bytes
    ) -> None:
        now_ns = self.schedule.now_ns
        pair = (source.address, target.address)
        due_ns = now_ns + self.latencies.get(pair, self.latency).sample()
        if self.places:
            due_ns += self.distance_ns(*pair) // 2
        late = False
        if self.late.share and self.late.strikes():
            due_ns += self.lateness.sample()
            late = True
        elif not (self.reorder.share and self.reorder.strikes()):
            due_ns = max(due_ns, link.arrives_ns[way] + 1)
            if self.bytes_per_second:
                due_ns += len(frame) * SECOND // self.bytes_per_second
            link.arrives_ns[way] = due_ns
        route = link.route
        link.under_way[way] += 1

        def arrive() -> None:
            link.under_way[way] -= 1
            # Each new connection gets a new route. So if the route is unchanged, the link has not
            # broken since the frame was sent. A late frame arrives even if the link has broken.
            survives = late or link.route == route
            if not survives or pair in self.cuts or self._at.get(target.address) is not target:
                self.lost += 1
                return
            target.listener.on_frame(link.name if way == TO_OWNER else route, frame)

        self.schedule.after(due_ns - now_ns, arrive)

    # --- connections ------------------------------------------------------------------------------

    def review(self) -> None:
        """Connect or break links after a change of the network."""
        for endpoint in self._at.values():
            for link in endpoint.links.values():
                self.update_link(link)

    def update_link(self, link: SimulatedLink) -> None:
        """If the state of a link has to change, do so after the usual delay."""
        if link.to is not self._reached(link):
            self.schedule.after(self._flip_ns(link), lambda: self._flip(link))

    def unmake(self, link: SimulatedLink) -> None:
        """Break a connection, and notify its owner."""
        assert link.to is not None
        link.to.routes.pop(link.route, None)
        link.to = None
        link.route = b""
        self._tell(link, up=False)

    def _flip_ns(self, link: SimulatedLink) -> int:
        """The time in which a link connects, or notices that it is broken."""
        here = link.owner.address
        there = link.address
        if link.to is None:
            return self.connect_ns + CONNECT_ROUND_TRIPS * self.distance_ns(here, there)
        if self.isolated and ((here, there) in self.cuts) != ((there, here) in self.cuts):
            return max(self.notice_ns, ONE_WAY_NOTICE_NS)
        return self.notice_ns

    def _flip(self, link: SimulatedLink) -> None:
        """Connect a link or break it, if that is still needed after the delay."""
        reached = self._reached(link)
        if link.to is reached or link.owner.links.get(link.name) is not link:
            return
        if link.to is not None:
            self.unmake(link)
            self.update_link(link)
            return
        assert reached is not None
        self._made += 1
        link.to = reached
        link.made_ns = self.schedule.now_ns
        # As in the real transport, a route is a zero byte and the number of the connection.
        link.route = b"\0" + self._made.to_bytes(ROUTE_BYTES - 1)
        reached.routes[link.route] = link
        self._tell(link, up=True)

    def accepts(self, link: SimulatedLink) -> bool:
        """Whether a TCP connection to the link's address would succeed. It succeeds even if the
        process there is frozen, because its kernel still accepts connections."""
        here = link.owner.address
        there = link.address
        is_cut = (here, there) in self.cuts or (there, here) in self.cuts
        return there in self._at and not is_cut

    def _reached(self, link: SimulatedLink) -> Endpoint | None:
        """The process that a link reaches at its address, or None."""
        here = link.owner.address
        there = link.address
        if self._at.get(here) is not link.owner or here in self.silent or there in self.silent:
            return None
        return self._at[there] if self.accepts(link) else None

    def _tell(self, link: SimulatedLink, *, up: bool) -> None:
        owner = link.owner
        owner.news.append((link.name, up))

        def tell() -> None:
            # Events of the same moment are reported in the order in which they happened.
            name, is_up = owner.news.pop(0)
            if self._at.get(owner.address) is owner:
                owner.listener.on_link(name, is_up)

        self.schedule.after(0, tell)
