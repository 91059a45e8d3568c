"""What a Django page spends in its cache, against Redis and PostgreSQL.

Each store has a site of three hosts, each a gunicorn with two workers. dynamokv has the settings of
docs/libraries/django.md, with a secret and fsync. Redis and PostgreSQL are behind Django's own
backends, and wait for no disk. The durable Redis has three copies with fsync, and each write has a
WAIT 2. One request at a time goes to a random host, and the view times its calls of the cache and
the session. The stores take turns with the same requests.

  read   loads a session and gets ten of 2,000 fragments of 1 KB, which each host has read before.
         The n-th fragment is chosen 1/n times as often as the first.
  mixed  also sets one fragment, chosen in the same way.
  write  increments a counter and changes the session.
  fill   is the read page, but also misses a new fragment, and then sets it.

Two more entries of --pages measure an event.

  restart  read pages in the first ten seconds after a rolling restart.
  kill     the time from the kill of a host until reads are local, and the longest write meanwhile.

Each page is measured in each shape of the ring. The other stores always have three hosts.

  three    three hosts.
  down     one of the three was killed.
  six      six hosts.
  clients  the workers are clients of three members. An event hits both hosts and members.
  wide     three hosts, and 100,000 fragments that are chosen evenly. Few were read before.
  250us    three hosts, and a round trip of 0.25 ms between all hosts, those of all stores.
  1ms      the same with 1 ms. These two shapes and down have no events.

With --against REVISION, a site with that revision of dynamokv takes turns too, but has no events.
A store that is not installed is skipped and listed.
"""

from __future__ import annotations

import contextlib
import importlib.util
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import fmean
from typing import Final

from benchmarks.harness import network, revisions
from benchmarks.harness.calls import MILLISECONDS, percentile
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.network import LOOPBACK, ROUND_TRIPS, Network
from benchmarks.workloads import services
from benchmarks.workloads.pages import web
from benchmarks.workloads.pages.web import Site, Turn
from dynamokv.bench.child import ROOT, Child, Processes

PAGES: Final = {
    "read": "read page: a session and ten fragments",
    "mixed": "mixed page: a session, ten fragments, and one set",
    "write": "write page: a counter and a changed session",
    "fill": "fill page: a session, ten fragments, and one that is missed and set",
    "restart": "read page, just after a rolling restart",
    "kill": "after a host is killed",
}
EVENTS: Final = ("restart", "kill")
SHAPES: Final = {
    "three": "three hosts",
    "down": "one of three hosts down",
    "six": "six hosts",
    "clients": "workers as clients",
    "wide": "many fragments, read evenly",
    **{name: f"three hosts, {network.TITLES[name]}" for name in ROUND_TRIPS},
}
STEADY: Final = ("down", *ROUND_TRIPS)
"""The shapes without events."""

RINGS: Final = {
    LOOPBACK: (("three", "down"), ("six",), ("clients",), ("wide",)),
    **{name: ((name,),) for name in ROUND_TRIPS},
}
"""The rings of each network, and the shapes that each ring takes in turn. "wide" is last, because
the database cache counts all of its rows at each set."""

STORES: Final = {
    "dynamokv": "dynamokv",
    "redis": "Redis",
    "durable": "durable Redis",
    "postgres": "PostgreSQL",
}
SITES: Final = STORES | {"revision": "other revision"}
PARTS: Final = {
    "speedup": ("times as fast as the other revision", "x"),
    "ratio": ("time in the cache, mean / Redis's", "x"),
    "mean": ("time in the cache, mean", "ms"),
    "p50": ("p50", "ms"),
    "p99": ("p99", "ms"),
    "local": ("local reads", "%"),
}
KILL_PARTS: Final = {
    "until_local": ("until reads are local again", "s"),
    "longest_write": ("longest write", "s"),
}


def name_of(shape: str, page: str) -> str:
    """How the names of a page's figures begin."""
    if shape == "three":
        return f"pages.{page}"
    return f"pages.{shape}" if page == "read" else f"pages.{shape}_{page}"


FIGURES: Final = {
    f"{name_of(shape, page)}.{store}.{part}": Figure(
        f"{SHAPES[shape]}; {title}", f"{label}: {SITES[store]}", unit
    )
    for shape in SHAPES
    for page, title in PAGES.items()
    if shape not in STEADY or page not in EVENTS
    for part, (label, unit) in (KILL_PARTS if page == "kill" else PARTS).items()
    for store in (["dynamokv"] if page == "kill" or part in ("local", "speedup") else SITES)
    if (part, store) != ("ratio", "redis")
} | network.figures("pages")
TARGETS: Final = {
    **{
        f"{name_of(ring[0], 'kill')}.dynamokv.{part}": target
        for ring in RINGS[LOOPBACK]
        for part, target in (
            ("until_local", Target("leases go on without the dead owner", at_most=3.0)),
            ("longest_write", Target("a write waits for one lease at most", at_most=0.8)),
        )
    },
    "pages.read.dynamokv.ratio": Target("a warm read sends no message", at_most=0.25),
    "pages.down.dynamokv.ratio": Target("a majority grants the leases", at_most=0.3),
    "pages.six.dynamokv.ratio": Target("a host borrows what it does not own", at_most=0.4),
    "pages.clients.dynamokv.ratio": Target("a client borrows what it reads often", at_most=0.4),
    "pages.wide.dynamokv.ratio": Target("a first read stays on its host", at_most=2.0),
    "pages.mixed.dynamokv.ratio": Target("ten local reads pay for one write", at_most=1.5),
    "pages.write.dynamokv.ratio": Target("only the two writes leave the host", at_most=4.2),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `seconds`. Before the pages of a shape, dynamokv
    serves read pages for `warm_up` seconds. The shape `wide` has `wide_fragments`, and `six` has
    twice the `hosts`. The events are watched for `after_restart` and `after_kill` seconds."""

    rounds: int = 5
    seconds: float = 0.6
    warm_up: float = 2.5
    after_restart: float = 10.0
    after_kill: float = 5.0
    fragments: int = 2000
    wide_fragments: int = 100_000
    users: int = 50
    hosts: int = 3
    shapes: Sequence[str] = tuple(SHAPES)
    pages: Sequence[str] = tuple(PAGES)
    stores: Sequence[str] = tuple(STORES)
    revision: str = ""


FULL: Final = Counts()
SHORT: Final = Counts(seconds=0.3, stores=("dynamokv", "redis"))
QUICK: Final = Counts(
    rounds=1,
    seconds=0.05,
    warm_up=0.0,
    after_restart=0.05,
    after_kill=0.1,
    fragments=20,
    wide_fragments=50,
    users=2,
    hosts=1,
    shapes=("clients",),
    pages=("read", "mixed", "write", "fill", "restart"),
)


def missing() -> dict[str, str]:
    """The stores that cannot run, with the commands that install what they need."""
    if not all(map(importlib.util.find_spec, ("django", "gunicorn"))):
        return dict.fromkeys(STORES, "pip install -e '.[bench,django]'")
    absent = {name: how for name, how in services.missing().items() if name in STORES}
    return absent | ({"durable": absent["redis"]} if "redis" in absent else {})


async def measure(counts: Counts, results: Results) -> None:
    if counts.hosts < 3 and ("down" in counts.shapes or "kill" in counts.pages):
        raise SystemExit(
            f"a ring of --hosts {counts.hosts} survives no kill: give it three hosts, or name "
            "--shapes without down and --pages without kill"
        )
    absent = results.details["missing"] = missing()
    results.notes += [f"skipped: {name} is not installed: {how}" for name, how in absent.items()]
    wanted = [store for store in counts.stores if store not in absent]
    with contextlib.ExitStack() as stack:
        roots = {"dynamokv": ROOT} if "dynamokv" in wanted else {}
        if roots and counts.revision:
            roots["revision"] = stack.enter_context(revisions.unpacked(counts.revision))
        others = [store for store in wanted if store not in roots]
        for where, rings in RINGS.items():
            if any(shape in counts.shapes for ring in rings for shape in ring):
                await _measure_on(where, roots, others, counts, results)


async def _measure_on(
    where: str, roots: Mapping[str, Path], stores: Sequence[str], counts: Counts, results: Results
) -> None:
    """Measure the shapes of one network. ``roots`` has the source of each revision of dynamokv."""
    async with Processes() as processes:
        net = await Network(processes, where).start()
        others = {it: await _start_other(processes, net, it, counts) for it in stores}
        for ring in RINGS[where]:
            if shapes := [shape for shape in ring if shape in counts.shapes]:
                async with contextlib.AsyncExitStack() as stack:
                    sites = {}
                    for name, root in roots.items():
                        of_ring = await stack.enter_async_context(Processes(root))
                        sites[name] = await _start_ring(of_ring, net, ring[0], counts)
                    await Comparison(sites | others, net, counts, results).run(shapes)


async def _start_other(processes: Processes, net: Network, store: str, counts: Counts) -> Child:
    """Start a store and its site, and return the child that makes the requests."""
    progress(f"starting the site for {STORES[store]}")
    options = [{"port": await net.server(store)}] * counts.hosts
    site = await processes.spawn(web.site, store, options)
    await _populate(site, counts)
    await site.run(Site.browse, Turn("read", counts.warm_up, counts.fragments, is_even=False))
    return site


async def _start_ring(processes: Processes, net: Network, shape: str, counts: Counts) -> Child:
    progress(f"starting the site for dynamokv: {SHAPES[shape]}")
    members = await net.hosts(processes, counts.hosts * (2 if shape == "six" else 1))
    if shape == "clients":
        client = {"nodes": members[0]["seeds"], "secret_file": members[0]["secret_file"]}
        site = await processes.spawn(web.site, "dynamokv", [client] * counts.hosts, members)
    else:
        site = await processes.spawn(web.site, "dynamokv", members)
    await site.run(Site.settle)
    await _populate(site, counts)
    return site


async def _populate(site: Child, counts: Counts) -> None:
    await site.run(Site.fill, 0, counts.fragments)
    await site.run(Site.log_in, counts.users)


class Comparison:
    """Measures the sites of one ring, in each revision, beside those of the other stores."""

    def __init__(
        self, sites: Mapping[str, Child], net: Network, counts: Counts, results: Results
    ) -> None:
        self._net = net
        self._sites, self._counts, self._results = sites, counts, results
        self._ours = sites.get("dynamokv")
        self._rings = [site for name, site in sites.items() if name in ("dynamokv", "revision")]
        self._whole = set(self._rings)

    async def run(self, shapes: Sequence[str]) -> None:
        counts = self._counts
        for shape in shapes:
            is_wide = shape == "wide"
            fragments = counts.wide_fragments if is_wide else counts.fragments
            turn = Turn("read", counts.seconds, fragments, is_even=is_wide)
            await self._prepare(shape, turn)
            for page in (page for page in PAGES if page in counts.pages):
                name = name_of(shape, page)
                if page not in EVENTS:
                    progress(f"{SHAPES[shape]}; {PAGES[page]}")
                    await self._take_turns(name, turn._replace(page=page))
                elif self._ours and shape not in STEADY:
                    progress(f"{SHAPES[shape]}; {PAGES[page]}")
                    event = self._restart if page == "restart" else self._kill
                    await event(self._ours, name, turn)

    async def _prepare(self, shape: str, turn: Turn) -> None:
        for site in self._sites.values():
            await site.run(Site.fill, self._counts.fragments, turn.fragments)
        for ring in self._rings:
            if shape == "down" and ring in self._whole:
                await ring.run(Site.kill)
            progress("warming up")
            await ring.run(Site.browse, turn._replace(seconds=self._counts.warm_up))
            await ring.run(Site.warm, 0 if turn.is_even else turn.fragments)

    async def _take_turns(self, name: str, turn: Turn) -> None:
        order, pages, local_before = list(self._sites), 0, await self._local_reads()
        for number in range(self._counts.rounds):
            pages += await self._round(name, dict.fromkeys(order, turn._replace(seed=number)))
            order = order[1:] + order[:1]
            self._net.report("pages", self._results)
        await self._add_local(name, pages * web.READS[turn.page], local_before)

    async def _restart(self, ours: Child, name: str, turn: Turn) -> None:
        """dynamokv has the first turn. The other stores are not restarted."""
        counts = self._counts
        turn = turn._replace(seconds=counts.seconds * counts.rounds, seed=counts.rounds)
        turns = dict.fromkeys((it for it in self._sites if it != "revision"), turn)
        turns["dynamokv"] = turn._replace(seconds=counts.after_restart)
        await ours.run(Site.restart)
        local_before = await self._local_reads()
        pages = await self._round(name, turns)
        await self._add_local(name, pages * web.READS[turn.page], local_before)

    async def _kill(self, ours: Child, name: str, turn: Turn) -> None:
        await ours.run(Site.browse, turn)
        self._whole.remove(ours)
        most = self._counts.after_kill
        until_local, longest_write = await ours.run(Site.time_kill, most)
        figure = f"{name}.dynamokv.until_local"
        if until_local < most or not TARGETS[figure].met_by(most):  # a short watch proves nothing
            self._results.add(figure, until_local)
        self._results.add(f"{name}.dynamokv.longest_write", longest_write)
        if until_local >= most:
            self._results.notes.append(f"{name}: reads were still not local after {most:g} s")

    async def _round(self, name: str, turns: Mapping[str, Turn]) -> int:
        """Give each store its turn. Returns the number of dynamokv's pages."""
        taken = {it: await self._sites[it].run(Site.browse, turn) for it, turn in turns.items()}
        add = self._results.add
        for store, seconds in taken.items():
            add(f"{name}.{store}.mean", fmean(seconds) * MILLISECONDS)
            add(f"{name}.{store}.p50", percentile(seconds, 0.5) * MILLISECONDS)
            add(f"{name}.{store}.p99", percentile(seconds, 0.99) * MILLISECONDS)
            if store != "redis" and "redis" in taken:
                add(f"{name}.{store}.ratio", fmean(seconds) / fmean(taken["redis"]))
        if "revision" in taken:
            add(f"{name}.dynamokv.speedup", fmean(taken["revision"]) / fmean(taken["dynamokv"]))
        return len(taken.get("dynamokv", ()))

    async def _local_reads(self) -> int:
        return await self._ours.run(Site.local_reads) if self._ours else 0

    async def _add_local(self, name: str, reads: int, local_before: int) -> None:
        if reads:
            local = await self._local_reads() - local_before
            self._results.add(f"{name}.dynamokv.local", 100 * local / reads)
