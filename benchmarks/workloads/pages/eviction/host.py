"""A host of the site, in a child: Django's cache and sessions, on a member or on Redis."""

from __future__ import annotations

import contextlib
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import Any, Final

from benchmarks.harness import servers, stores
from benchmarks.harness.redis_client import port_of, redis_client
from benchmarks.workloads.pages.eviction.traces import Entry
from dynamokv import DynamoKVError
from dynamokv.runtime.shared import directory
from dynamokv.runtime.system.user_folder import IN_MEMORY, folder_of_user

LIFETIME_SECONDS: Final = 86_400
COUNTER: Final = "logins"


@dataclass(frozen=True, slots=True)
class Host:
    """The subject of a child. ``handle`` is the member, or the client of Redis."""

    cache: Any
    session_store: Any
    handle: Any
    page_bytes: int

    def page(self, number: int) -> bytes:
        """Random bytes, so that compression saves nothing."""
        return Random(number).randbytes(self.page_bytes)


@dataclass(slots=True)
class Tally:
    """What some requests have seen. ``sessions`` has the keys of the new ones."""

    hits: int = 0
    wrong: int = 0
    slowest_seconds: float = 0.0
    sessions: list[str] = field(default_factory=list)
    errors: Counter[str] = field(default_factory=Counter)

    def add(self, other: Tally) -> None:
        self.hits += other.hits
        self.wrong += other.wrong
        self.slowest_seconds = max(self.slowest_seconds, other.slowest_seconds)
        self.sessions += other.sessions
        self.errors += other.errors

    @contextlib.contextmanager
    def request(self) -> Iterator[None]:
        """Time a request. An error of the store ends it, and is counted."""
        began = time.perf_counter()
        try:
            yield
        except DynamoKVError as error:
            self.errors[f"{type(error).__name__}: {error}"] += 1
        self.slowest_seconds = max(self.slowest_seconds, time.perf_counter() - began)


@contextlib.contextmanager
def member(settings: Mapping[str, Any], page_bytes: int) -> Iterator[Host]:
    with stores.blocking_member(settings) as node:
        backend = {"BACKEND": "dynamokv.contrib.django.DynamoCache", "OPTIONS": {"store": node}}
        yield _host(backend, node, page_bytes)


@contextlib.contextmanager
def redis(folder: Path, bound_bytes: int, page_bytes: int) -> Iterator[Host]:
    """Redis gets the bound on top of what it needs when it is empty."""
    with redis_client(folder) as client:
        client.config_set("maxmemory-policy", "allkeys-lru")
        client.config_set("maxmemory", client.info("memory")["used_memory"] + bound_bytes)
        backend = {"BACKEND": "django.core.cache.backends.redis.RedisCache"}
        backend["LOCATION"] = f"redis://{servers.HOST}:{port_of(client)}"
        yield _host(backend, client, page_bytes)


def _host(backend: Mapping[str, Any], handle: object, page_bytes: int) -> Host:
    from django.conf import settings

    caches = {"default": {**backend, "TIMEOUT": LIFETIME_SECONDS}}
    settings.configure(CACHES=caches, SECRET_KEY="of a benchmark")

    from django.contrib.sessions.backends.cache import SessionStore
    from django.core.cache import cache

    return Host(cache, SessionStore, handle, page_bytes)


# Jobs.


def serve(host: Host, pages: Sequence[int], reads: int, *, login: bool) -> Tally:
    """Get each page, and set it after a miss. Only the first of its ``reads`` counts as a hit."""
    tally = Tally()
    for number in pages:
        key, page = f"page-{number}", host.page(number)
        with tally.request():
            found = host.cache.get(key)
            tally.hits += found is not None
            tally.wrong += found not in (None, page)
            if found is None:
                host.cache.set(key, page)
            else:
                tally.wrong += sum(host.cache.get(key) not in (None, page) for _ in range(1, reads))
    if login:
        with tally.request():
            session = host.session_store()
            session["user"] = "a visitor"
            session.save()
            host.cache.add(COUNTER, 0)
            with contextlib.suppress(ValueError):  # evicted since ``add``: ``lost`` counts that
                host.cache.incr(COUNTER)
            tally.sessions.append(session.session_key)
    return tally


def serve_entries(host: Host, entries: Sequence[Entry]) -> Tally:
    """As ``serve``, for entries of any size. Those that are not read are set together."""
    tally, unread = Tally(), {}
    for number, size_bytes, is_read in entries:
        key, value = f"entry-{size_bytes}-{number}", Random(number).randbytes(size_bytes)
        if not is_read:
            unread[key] = value
            continue
        with tally.request():
            found = host.cache.get(key)
            tally.hits += found is not None
            tally.wrong += found not in (None, value)
            if found is None:
                host.cache.set(key, value)
    with tally.request():
        host.cache.set_many(unread)
    return tally


def timed_sets(host: Host, numbers: Sequence[int]) -> tuple[float, Tally]:
    """The mean seconds of a ``set`` of a new page."""
    tally, pages = Tally(), {f"page-{number}": host.page(number) for number in numbers}
    began = time.perf_counter()
    for key, page in pages.items():
        with tally.request():
            host.cache.set(key, page)
    return (time.perf_counter() - began) / len(pages), tally


def lost(host: Host, sessions: Sequence[str]) -> tuple[int, int]:
    """How many of these sessions are gone, and how many of their logins the counter lacks."""
    gone = sum("user" not in host.session_store(key) for key in sessions)
    return gone, max(0, len(sessions) - host.cache.get(COUNTER, 0))


def pages_held(host: Host) -> int:
    """By a listing, which is no use of the pages."""
    if hasattr(host.cache, "keys"):
        return len(host.cache.keys("page-*"))
    return len(host.handle.keys("*:page-*"))


def memory_bytes(host: Host) -> int:
    return int(host.handle.metrics()["storage"]["memory_bytes"])


def counters(host: Host) -> Counter[str]:
    return Counter(host.handle.metrics()["counters"])


def shared_folder(host: Host) -> Path:
    """Where a shared member without a data directory has its files."""
    name = directory._digest(f"{host.handle.config.cluster} {host.handle.config.address}")
    return folder_of_user(IN_MEMORY) / name


def address(host: Host) -> str:
    return str(host.handle.address)
