"""What a Django page spends in its cache, against Redis and PostgreSQL.

Each store has a site of three hosts, each a gunicorn with two workers. dynamokv has the settings of
docs/django.md, with a secret and fsync. Redis and PostgreSQL are behind Django's own backends, and
wait for no disk. The durable Redis has three copies with fsync, and each write has a WAIT 2. One
request at a time goes to a random host, and the view times its calls of the cache and the session.
The stores take turns with the same requests.

  read   loads a session and gets ten of 2,000 fragments of 1 KB, which each host has read before.
         The n-th fragment is chosen 1/n times as often as the first.
  mixed  also sets one fragment, chosen in the same way.
  write  increments a counter and changes the session.
  wide   is a read page with 100,000 fragments that are chosen evenly. Few were read before.

A store that is not installed is skipped and listed.
"""

from __future__ import annotations

import importlib.util
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from statistics import fmean
from typing import Any, Final

import dynamokv
from benchmarks.harness import servers, stores
from benchmarks.harness.calls import MILLISECONDS
from benchmarks.harness.child import Child, Processes
from benchmarks.harness.cluster import free_ports
from benchmarks.harness.figures import Figure, Results, Target, progress, rounds
from benchmarks.workloads import services
from benchmarks.workloads.pages import web
from benchmarks.workloads.pages.web import Site, Turn
from dynamokv.runtime.latency import percentile

PAGES: Final = {
    "read": "read page: a session and ten fragments",
    "mixed": "mixed page: a session, ten fragments, and one set",
    "write": "write page: a counter and a changed session",
    "wide": "read page, with many fragments that are read evenly",
}
STORES: Final = {
    "dynamokv": "dynamokv",
    "redis": "Redis",
    "durable": "durable Redis",
    "postgres": "PostgreSQL",
}
PARTS: Final = {
    "ratio": ("time in the cache, mean / Redis's", "x"),
    "mean": ("time in the cache, mean", "ms"),
    "p50": ("p50", "ms"),
    "p99": ("p99", "ms"),
    "local": ("local reads", "%"),
}

FIGURES: Final = {
    f"pages.{page}.{store}.{part}": Figure(title, f"{label}: {STORES[store]}", unit)
    for page, title in PAGES.items()
    for part, (label, unit) in PARTS.items()
    for store in STORES
    if (part, store) != ("ratio", "redis") and (part != "local" or store == "dynamokv")
}
TARGETS: Final = {
    "pages.read.dynamokv.ratio": Target("a warm read sends no message", at_most=0.25),
    "pages.mixed.dynamokv.ratio": Target("ten local reads pay for one write", at_most=1.6),
    "pages.write.dynamokv.ratio": Target("only the two writes leave the host", at_most=4.5),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """In each round, each store has a turn of `seconds`. Before the rounds of a page, each store
    serves read pages for `warm_up` seconds. The page `wide` has `wide_fragments`."""

    rounds: int = 5
    seconds: float = 0.6
    warm_up: float = 2.5
    fragments: int = 2000
    wide_fragments: int = 100_000
    users: int = 50
    hosts: int = 3
    pages: Sequence[str] = tuple(PAGES)
    stores: Sequence[str] = tuple(STORES)


FULL: Final = Counts()
QUICK: Final = Counts(
    rounds=1, seconds=0.05, warm_up=0.0, fragments=20, wide_fragments=50, users=2, hosts=1
)


def missing() -> dict[str, str]:
    """The stores that cannot run, with the commands that install what they need."""
    if not all(map(importlib.util.find_spec, ("django", "gunicorn"))):
        return dict.fromkeys(STORES, "pip install -e '.[bench,django]'")
    absent = {name: how for name, how in services.missing().items() if name in STORES}
    return absent | ({"durable": absent["redis"]} if "redis" in absent else {})


async def measure(counts: Counts, results: Results) -> None:
    absent = results.details["missing"] = missing()
    results.notes += [f"skipped: {name} is not installed: {how}" for name, how in absent.items()]
    async with Processes() as processes:
        sites = {
            store: await _start(processes, store, counts)
            for store in counts.stores
            if store not in absent
        }
        # "wide" is last, because the database cache counts all of its rows at each set.
        for page in (page for page in PAGES if page in counts.pages):
            progress(PAGES[page])
            for site in sites.values():
                await _prepare(site, page, counts)
            await _compare(page, sites, counts, results)


async def _start(processes: Processes, store: str, counts: Counts) -> Child:
    """Start a store and its site, and return the child that makes the requests."""
    progress(f"starting the site for {STORES[store]}")
    if store == "dynamokv":
        options = host_options(processes, counts.hosts)
    else:
        redis = servers.redis if store == "redis" else servers.durable_redis
        starting = (servers.postgres,) if store == "postgres" else (redis, processes.folder)
        server = await processes.spawn(*starting)
        options = [{"port": await server.run(int)}] * counts.hosts  # The subject is the port.
    site = await processes.spawn(web.site, store, options)
    await site.run(Site.fill, 0, counts.fragments)
    await site.run(Site.log_in, counts.users)
    return site


def host_options(processes: Processes, hosts: int) -> list[dict[str, Any]]:
    """The ``OPTIONS`` of each host's cache."""
    secret = processes.folder / "ring.secret"
    secret.touch(0o600)
    secret.write_text(dynamokv.new_secret(), "ascii")
    seeds = [f"{servers.HOST}:{port}" for port in free_ports(hosts)]
    common = {"shared": True, "seeds": seeds, "secret_file": str(secret), "expect_members": hosts}
    return [
        {"address": address, "data_dir": str(processes.folder / f"host-{number}")}
        | common
        | stores.common_settings()
        for number, address in enumerate(seeds)
    ]


async def _prepare(site: Child, page: str, counts: Counts) -> None:
    if page == "wide":
        await site.run(Site.fill, counts.fragments, counts.wide_fragments)
    await site.run(Site.browse, Turn("read", counts.warm_up, counts.fragments, seed=-1))
    await site.run(Site.warm, counts.fragments)


async def _compare(page: str, sites: Mapping[str, Child], counts: Counts, results: Results) -> None:
    order = list(sites)
    fragments = counts.wide_fragments if page == "wide" else counts.fragments
    reads, local_before = 0, await _local_reads(sites)
    for number in rounds(counts.rounds):
        turn = Turn(page, counts.seconds, fragments, seed=number)
        taken = {store: await sites[store].run(Site.browse, turn) for store in order}
        order = order[1:] + order[:1]
        reads += len(taken.get("dynamokv", ())) * web.READS[page]
        for store, seconds in taken.items():
            name = f"pages.{page}.{store}"
            results.add(f"{name}.mean", fmean(seconds) * MILLISECONDS)
            results.add(f"{name}.p50", percentile(seconds, 0.5) * MILLISECONDS)
            results.add(f"{name}.p99", percentile(seconds, 0.99) * MILLISECONDS)
            if store != "redis" and "redis" in taken:
                results.add(f"{name}.ratio", fmean(seconds) / fmean(taken["redis"]))
    if reads:
        local = await _local_reads(sites) - local_before
        results.add(f"pages.{page}.dynamokv.local", 100 * local / reads)


async def _local_reads(sites: Mapping[str, Child]) -> int:
    return await sites["dynamokv"].run(Site.local_reads) if "dynamokv" in sites else 0
