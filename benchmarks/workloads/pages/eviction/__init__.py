"""Django's cache on three bounded members, with five times as many pages as the bound holds.

Each member runs in a process that also serves requests: it gets a page, and sets it after a miss. A
page that was found is read again a few times, so that read leases pay. Logins come in between: a
new session, and an increment. Redis has as much memory as one member, evicts by `allkeys-lru`, and
gets the same requests at the same pace.

A ring first stores every page once. Then it plays a skewed trace and one with scans, and does both
again after one member was killed. Pages are random bytes, and never expire.

After each pair of traces, sets of new pages alternate between the full ring and a second ring whose
bound is far away.

Each trace of sizes gets a new ring: entries from 50 bytes to 2 MB, a crawler, and a change of
sizes. There, Redis has the room that a member fills before it evicts. Keys and tombstones count.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain, count, islice
from pathlib import Path
from random import Random
from statistics import mean
from typing import Any, Final

from benchmarks.harness.cluster import Cluster, free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress
from benchmarks.harness.redis_client import has_redis
from benchmarks.harness.servers import HOST
from benchmarks.workloads.pages.eviction import host, traces
from benchmarks.workloads.pages.eviction.host import Tally
from dynamokv.bench.child import Child
from dynamokv.limits import MiB
from dynamokv.protocol.extensions.eviction.evictor import START
from dynamokv.storage.lsm.small_space import HEADROOM

PAGES_PER_BOUND: Final = 5
TURN_PAGES: Final = 30
"""The hosts serve so many requests at once, and one login. Few, so the trace keeps its order."""

LISTINGS: Final = 4
"""How often the pages are counted during a trace."""

LOOK_SECONDS: Final = 0.02
"""Time between two looks at the size of the files."""

FAR_BOUND_BYTES: Final = 4096 * MiB

PLACES: Final = {"memory": "in memory", "disk": "on disk", "shared": "in /dev/shm"}
STATES: Final = {"up": "all up", "killed": "one killed"}
TRACES: Final = {"skewed": traces.skewed, "scans": traces.with_scans}
SIZES: Final = {
    "mixed": traces.of_all_sizes,
    "crawler": traces.with_a_crawler,
    "change": traces.changing_in_size,
}
FILL_MIN: Final = {"memory": 60, "disk": 25, "shared": 60}

OF_A_TRACE: Final = {
    "failed": ("failed requests", "calls"),
    "refused": ("writes that a full member refused", "writes"),
    "wrong": ("wrong pages", "pages"),
    "sessions": ("lost sessions", "sessions"),
    "increments": ("lost increments", "calls"),
    "slowest": ("slowest request", "ms"),
    "peak": ("peak of memory or files", "% of bound"),
    "fill": ("pages held", "% of bound"),
    "evicted": ("evictions", "keys"),
    "local": ("local reads", "%"),
    "hits": ("hit ratio", "%"),
    "lru": ("hit ratio of an exact LRU of as many entries", "%"),
    "behind": ("behind the exact LRU", "points"),
    "redis.hits": ("Redis: hit ratio", "%"),
    "redis.fill": ("Redis: pages held", "% of bound"),
    "redis.sessions": ("Redis: lost sessions", "sessions"),
}
OF_SETS: Final = {
    "failed": ("failed sets", "calls"),
    "empty": ("in an empty cache", "ms"),
    "full": ("in the full cache", "ms"),
    "ratio": ("full over empty", "x"),
}
OF_SIZES: Final = {
    **{name: OF_A_TRACE[name] for name in ("failed", "wrong", "slowest", "hits", "redis.hits")},
    "redis.lead": ("behind Redis", "points"),
}
FIGURES: Final = {
    f"eviction.{place}.{state}.{part}.{name}": Figure(f"{where}, {how}: {part}", *figure)
    for place, where in PLACES.items()
    for state, how in STATES.items()
    for part in (*TRACES, "set")
    for name, figure in (OF_A_TRACE if part in TRACES else OF_SETS).items()
} | {
    f"eviction.{place}.sizes.{part}.{name}": Figure(f"{where}, sizes: {part}", *figure)
    for place, where in PLACES.items()
    for part in SIZES
    for name, figure in OF_SIZES.items()
}


def _target(name: str) -> Target | None:
    _, place, _, _, figure = name.split(".", 4)
    return {
        "failed": Target("a full cache makes room", at_most=0, required=True),
        "wrong": Target("a page is the one that was set", at_most=0, required=True),
        "sessions": Target("sessions are never evicted", at_most=0, required=True),
        "increments": Target("counters are never evicted", at_most=0, required=True),
        "peak": Target("a member keeps its bound", at_most=110),
        "fill": Target("the space is used for pages", at_least=FILL_MIN[place]),
        "behind": Target("the least used pages are evicted", at_most=5),
        "redis.lead": Target("eviction weighs size and use", at_most=3),
        "ratio": Target("eviction costs a write little", at_most=2 if place == "disk" else 1.5),
    }.get(figure)


TARGETS: Final = {name: target for name in FIGURES if (target := _target(name))}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """places: of the data. `shared` is a member with `shared=True` and `memory_bytes_max`.
    parts: what to measure: `pages` of one size, the time of `sets`, and the traces of sizes.
    bound_mib: `memory_bytes_max` or `data_bytes_max` of each member; on disk at least 8.
    requests: of each trace that are measured, after a quarter as many that are not.
    reads: of a page that was found, in one request.
    rounds, sets: the turns of the full and the empty ring, and the sets of each turn.
    """

    places: tuple[str, ...] = tuple(PLACES)
    parts: tuple[str, ...] = ("pages", "sets", *SIZES)
    bound_mib: int = 16
    page_bytes: int = 10_000
    requests: int = 10_000
    reads: int = 8
    rounds: int = 5
    sets: int = 400
    request_timeout: float = 5.0

    @property
    def bound_bytes(self) -> int:
        return self.bound_mib * MiB

    @property
    def pages(self) -> int:
        return PAGES_PER_BOUND * self.bound_bytes // self.page_bytes


FULL: Final = Counts()
SHORT: Final = Counts(
    places=("memory", "disk"), bound_mib=8, page_bytes=20_000, requests=2000, rounds=5, sets=80
)
QUICK: Final = Counts(
    places=("memory",),
    parts=("pages", "sets", "crawler"),
    bound_mib=2,
    page_bytes=100_000,
    requests=8,
    reads=2,
    rounds=1,
    sets=5,
    request_timeout=60,
)


async def measure(counts: Counts, results: Results) -> None:
    with_redis = has_redis(results)
    for place in counts.places:
        if {"pages", "sets"}.intersection(counts.parts):
            await _measure_pages(place, counts, results, with_redis=with_redis)
        for part in filter(SIZES.__contains__, counts.parts):
            progress(f"{PLACES[place]}, sizes: {part}")
            async with _ring(place, counts.bound_bytes, counts) as ring:
                site = _Site(ring, place, counts, results)
                if with_redis:
                    share = START * (1 if place == "memory" else 1 - HEADROOM)
                    await site.start_redis(round(counts.bound_bytes * share))
                await site.measure_sizes(part)


async def _measure_pages(place: str, counts: Counts, results: Results, *, with_redis: bool) -> None:
    async with (
        _ring(place, counts.bound_bytes, counts) as full,
        _ring(place, FAR_BOUND_BYTES, counts) as empty,
    ):
        site, played = (
            _Site(full, place, counts, results),
            TRACES if "pages" in counts.parts else {},
        )
        if with_redis and played:
            await site.start_redis(counts.bound_bytes)
        progress(f"{PLACES[place]}: filling")
        await site.play(reversed(range(counts.pages // (1 if played else PAGES_PER_BOUND))))
        for state in STATES:
            if state == "killed":
                await asyncio.gather(full.stop("c", kill=True), empty.stop("c", kill=True))
            for name, trace in played.items():
                progress(f"{PLACES[place]}, {STATES[state]}: {name}")
                await site.measure(f"{state}.{name}", trace(counts.pages, Random(state + name)))
            if "sets" in counts.parts:
                await site.compare_sets(f"{state}.set", empty.members["a"])


@contextlib.asynccontextmanager
async def _ring(place: str, bound_bytes: int, counts: Counts) -> AsyncIterator[Cluster]:
    """The files of a member are under its name in the ring's folder, or linked from there."""
    settings: dict[str, Any] = {"data_bytes_max": bound_bytes}
    if place != "disk":
        settings = {"memory_bytes_max": bound_bytes, "data_dir": None}
    with contextlib.ExitStack() as left_by_a_kill:
        async with Cluster(request_timeout=counts.request_timeout, **settings) as ring:
            for name in "abc":
                own = ring.settings(name)
                if place == "shared":
                    own |= {"shared": True, "address": f"{HOST}:{free_ports(1)[0]}"}
                child = ring.members[name] = await ring.spawn(host.member, own, counts.page_bytes)
                ring.addresses[name] = await child.run(host.address)
                if place == "shared":
                    folder = await child.run(host.shared_folder)
                    left_by_a_kill.callback(shutil.rmtree, folder, ignore_errors=True)
                    (ring.folder / name).symlink_to(folder)
            yield ring


class _Site:
    """The hosts of a bounded ring, and Redis beside them. Each figure covers all requests since the
    last one of its kind, except the hit ratios."""

    def __init__(self, ring: Cluster, place: str, counts: Counts, results: Results) -> None:
        self.redis: Child | None = None
        self._ring, self._place, self._counts, self._results = ring, place, counts, results
        self._history: list[int] = []
        self._ours, self._theirs = Tally(), Tally()
        self._new_pages = count(counts.pages)
        self._peak_bytes = 0

    async def start_redis(self, room_bytes: int) -> None:
        sizes = (room_bytes, self._counts.page_bytes)
        self.redis = await self._ring.spawn(host.redis, self._ring.folder, *sizes)

    async def measure_sizes(self, part: str) -> None:
        """Play a trace of ``SIZES``. Its first third warms the caches."""
        counts, ours, theirs = self._counts, self._ours, self._theirs
        hosts, total_bytes = list(self._ring.members.values()), PAGES_PER_BOUND * counts.bound_bytes
        trace = SIZES[part](total_bytes, counts.requests * 3 // 2, Random(part))
        for left in (islice(trace, counts.requests // 2), trace):
            ours.hits = theirs.hits = 0
            while turn := list(islice(left, TURN_PAGES)):
                shares = [(one, turn[at :: len(hosts)]) for at, one in enumerate(hosts)]
                shares += [(self.redis, turn)] if self.redis else []
                jobs = [one.run(host.serve_entries, [*chain(*share)]) for one, share in shares]
                for at, tally in enumerate(await asyncio.gather(*jobs)):
                    (ours if at < len(hosts) else theirs).add(tally)
        figures = {
            "failed": self._failed(part, ours),
            "wrong": ours.wrong,
            "slowest": ours.slowest_seconds * 1000,
            "hits": 100 * ours.hits / counts.requests,
        }
        if self.redis:
            figures["redis.hits"] = 100 * theirs.hits / counts.requests
            figures["redis.lead"] = figures["redis.hits"] - figures["hits"]
        self._add(f"sizes.{part}", figures)

    async def play(self, trace: Iterable[int]) -> None:
        """Serve these requests, spread over the hosts."""
        hosts, left = list(self._ring.members.values()), iter(trace)
        while pages := list(islice(left, TURN_PAGES)):
            self._history += pages
            hosts.append(hosts.pop(0))
            jobs = [
                one.run(host.serve, pages[at :: len(hosts)], self._counts.reads, login=not at)
                for at, one in enumerate(hosts)
            ]
            if self.redis:
                jobs.append(self.redis.run(host.serve, pages, 1, login=True))
            for at, tally in enumerate(await self._watched(asyncio.gather(*jobs))):
                (self._ours if at < len(hosts) else self._theirs).add(tally)

    async def measure(self, name: str, trace: Iterator[int]) -> None:
        """Play a trace, and record its figures."""
        counts, ours, theirs = self._counts, self._ours, self._theirs
        callers = [self._ring.members["a"], *filter(None, [self.redis])]
        await self.play(islice(trace, counts.requests // 4))
        first, before, held = len(self._history), await self._counters(), []
        ours.hits = theirs.hits = 0
        parts = min(LISTINGS, 1 + counts.requests // TURN_PAGES)
        for _ in range(parts):
            await self.play(islice(trace, max(1, counts.requests // parts)))
            held.append([await one.run(host.pages_held) for one in callers])
        entries = [mean(column) for column in zip(*held, strict=True)]
        counted, requests = await self._counters() - before, len(self._history) - first
        lru = sum(islice(traces.lru_hits(self._history, round(entries[0])), first, None))
        sessions, increments = await callers[0].run(host.lost, ours.sessions)
        reads = counted["local_reads"] + counted["local_read_misses"]
        figures = {
            "failed": self._failed(name, ours),
            "refused": counted["overloaded_memory"],
            "wrong": ours.wrong,
            "sessions": sessions,
            "increments": increments,
            "slowest": ours.slowest_seconds * 1000,
            "peak": 100 * self._peak_bytes / counts.bound_bytes,
            "fill": 100 * entries[0] * counts.page_bytes / counts.bound_bytes,
            "evicted": counted["evicted"],
            "local": 100 * counted["local_reads"] / max(1, reads),
            "hits": 100 * ours.hits / requests,
            "lru": 100 * lru / requests,
            "behind": 100 * (lru - ours.hits) / requests,
        }
        if self.redis:
            figures["redis.hits"] = 100 * theirs.hits / requests
            figures["redis.fill"] = 100 * entries[1] * counts.page_bytes / counts.bound_bytes
            figures["redis.sessions"], _ = await self.redis.run(host.lost, theirs.sessions)
        self._add(name, figures)
        self._ours, self._peak_bytes = Tally(sessions=ours.sessions), 0

    async def compare_sets(self, name: str, empty: Child) -> None:
        """Time sets of new pages in this ring and in an empty one, in turns."""
        sides, tally = [("full", self._ring.members["a"]), ("empty", empty)], Tally()
        for _ in range(self._counts.rounds):
            pages, times = list(islice(self._new_pages, self._counts.sets)), {}
            sides.reverse()
            for side, caller in sides:
                seconds, seen = await caller.run(host.timed_sets, pages)
                times[side] = seconds * 1000
                tally.add(seen)
            self._add(name, times | {"ratio": times["full"] / times["empty"]})
            self._history += pages
            if self.redis:
                await self.redis.run(host.timed_sets, pages)
        self._add(name, {"failed": self._failed(name, tally)})

    async def _watched(self, turn: asyncio.Future[list[Tally]]) -> list[Tally]:
        """Note the size of the files during a turn, or the memory after it."""
        members = self._ring.members
        while self._place != "memory" and not turn.done():
            sizes = [_bytes_in(self._ring.folder / name) for name in members]
            self._peak_bytes = max(self._peak_bytes, *sizes)
            await asyncio.wait([turn], timeout=LOOK_SECONDS)
        tallies = await turn
        if self._place == "memory":
            sizes = await asyncio.gather(*(it.run(host.memory_bytes) for it in members.values()))
            self._peak_bytes = max(self._peak_bytes, *sizes)
        return tallies

    async def _counters(self) -> Counter[str]:
        each = [await one.run(host.counters) for one in self._ring.members.values()]
        return sum(each, Counter())

    def _failed(self, name: str, tally: Tally) -> int:
        for text, times in tally.errors.most_common(2):
            self._results.notes.append(f"{self._place}.{name}: {times:,} times: {text}")
            progress(self._results.notes[-1])
        return tally.errors.total()

    def _add(self, name: str, figures: dict[str, float]) -> None:
        for figure, value in figures.items():
            self._results.add(f"eviction.{self._place}.{name}.{figure}", value)


def _bytes_in(folder: Path) -> int:
    total = 0
    with os.scandir(folder) as entries:
        for entry in entries:
            with contextlib.suppress(FileNotFoundError):
                total += entry.stat().st_size
    return total
