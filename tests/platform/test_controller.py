"""The platform is as careless as it claims, and excuses no more than its rules say."""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from random import Random

import pytest

from tests.platform.controller import MEETING_SECONDS, Platform, Stuck
from tests.platform.excuses import WORKER_START_SECONDS, Excuse, Excuses
from tests.platform.manifest import Probe, read_manifest
from tests.platform.operations import HOSTS_MAX, Crash, Kind, Operation, draw, draw_accident

MANIFEST = replace(read_manifest(), startup=None, liveness=None)


class Servers:
    """Hosts without a ring, which take a fixed time to start and to stop."""

    start_seconds = 4.0
    stop_seconds = 2.0

    def __init__(self) -> None:
        self.time = 0.0
        self.ready_at: dict[str, float] = {}
        self.ends_at: dict[str, float] = {}
        self.discarded: list[str] = []
        self.discard = self.discarded.append
        self.recycle = self.reload = self.open_stream = lambda name: None
        self.has_member = self.is_whole = lambda _: True
        self.recover = lambda name, lost: lambda: True
        self.hide = lambda names: None
        self.take_image = lambda name: (name, self.time)
        self.start_stranger = lambda name, at: self.start(name)
        self.images: dict[str, object] = {}
        self.fewest_serving = math.inf

    def now(self) -> float:
        return self.time

    def wait(self, seconds: float) -> None:
        self.time += seconds

    def start(self, name: str, image: object = None) -> None:
        self.images[name] = image
        assert name not in self.discarded
        assert not self.runs(name)
        self.ready_at[name], self.ends_at[name] = self.time + self.start_seconds, math.inf

    def terminate(self, name: str) -> None:
        self.ready_at[name], self.ends_at[name] = math.inf, self.time + self.stop_seconds
        serving = sum(at <= self.time for at in self.ready_at.values())
        self.fewest_serving = min(self.fewest_serving, serving)

    def kill(self, name: str) -> None:
        self.ready_at[name], self.ends_at[name] = math.inf, self.time

    def runs(self, name: str) -> bool:
        return self.time < self.ends_at.get(name, 0.0)

    def probe(self, name: str, probe: Probe) -> bool:
        return self.time >= self.ready_at[name]


def deployed(hosts: int, *, leaves: bool = True, seed: int = 0) -> tuple[Platform, Servers]:
    servers = Servers()
    platform = Platform(servers, MANIFEST, Random(seed), leaves=leaves, log=lambda text: None)
    platform.deploy(hosts)
    return platform, servers


@pytest.mark.parametrize(
    ("kind", "fewest"), [(Kind.DRAIN, 2), (Kind.SURGE, 3), (Kind.BLUE_GREEN, 3)]
)
def test_a_replacement_of_all_hosts_excuses_nothing(kind: Kind, fewest: int) -> None:
    platform, servers = deployed(3)
    platform.play(Operation(kind, 3))
    platform.settle()
    assert (sorted(servers.discarded), servers.fewest_serving) == (["h1", "h2", "h3"], fewest)
    assert platform.excuses.for_request("h4", 0, servers.time, write=True) is None


def test_the_kill_after_the_grace_period_excuses_only_writes_under_way() -> None:
    platform, servers = deployed(4)
    servers.stop_seconds, due = math.inf, servers.time + MANIFEST.grace_period
    platform.play(Operation(Kind.SCALE, 3))
    platform.settle()
    host, excuse = platform.ready()[0], platform.excuses.for_request
    assert excuse(host, due - 1, due + 1, write=True) is Excuse.WRITE_AT_KILL
    assert excuse(host, due - 1, due + 1, write=False) is None
    assert excuse(host, due + 1, due + 2, write=True) is None
    assert platform.excuses.counts == {Excuse.WRITE_AT_KILL: 1}


@pytest.mark.parametrize(("hosts", "expected"), [(1, None), (2, Excuse.NEW_WORKERS)])
def test_new_workers_on_two_hosts_excuse_only_a_short_timeout(hosts: int, expected) -> None:
    platform, servers = deployed(3)
    platform.play(Operation(Kind.RECYCLE, hosts))
    excuse, last = platform.excuses.for_request, platform.excuses.new_workers[-1][0]
    assert excuse("h1", last, last + 1, write=True, short_timeout=True) is expected
    assert excuse("h1", last, last + 1, write=True) is None
    later = servers.time + WORKER_START_SECONDS
    assert excuse("h1", later, later + 1, write=True, short_timeout=True) is None


@pytest.mark.parametrize(
    ("killed", "renewed", "expected"),
    [(["h2"], ["h3"], Excuse.NEW_WORKERS), (["h2"], ["h2"], None), (["h2", "h3"], [], None)],
)
def test_a_crash_excuses_a_short_timeout_only_beside_new_workers_elsewhere(
    killed: list[str], renewed: list[str], expected
) -> None:
    excuses = Excuses(kills=[(0, it) for it in killed], new_workers=[(1, it) for it in renewed])
    assert excuses.for_request("h1", 2, 3, write=True, short_timeout=True) is expected
    assert excuses.for_request("h1", 2, 3, write=True) is None


@pytest.mark.parametrize("keeps_disk", [False, True])
@pytest.mark.parametrize("hosts", [2, 3])
def test_a_crash_is_an_excuse_only_in_a_ring_of_two(hosts: int, keeps_disk: bool) -> None:
    platform, _ = deployed(hosts)
    platform.play(Operation(Kind.RELOAD, hosts, crash=Crash(0.0, 5.0, keeps_disk)))
    assert bool(platform.excuses.outages) == (hosts == 2)
    assert bool(platform.excuses.fatal) == (hosts == 2 and not keeps_disk)


@pytest.mark.parametrize(("remaining", "is_excused"), [(5, False), (4, True)])
def test_the_crash_of_an_only_owner_is_excused_only_after_a_mass_exit(
    remaining: int, is_excused: bool
) -> None:
    platform = Platform(Servers(), MANIFEST, Random(0), leaves=True, log=len, is_only_owner=bool)
    platform.deploy(6)
    platform.play(Operation(Kind.SCALE, remaining, crash=Crash(5.0, 5.0, True)))
    assert bool(platform.excuses.outages) == is_excused


def test_an_empty_host_is_a_stray_only_until_the_ring_has_been_back_for_a_while() -> None:
    platform, servers = deployed(1)
    admitted: dict[str, float] = {}
    platform.on_ready = lambda name: admitted.setdefault(name, servers.time) and None
    platform.play(Operation(Kind.EMPTY_HOST, 2, True))
    assert (platform.ran_alone, platform.strays, platform.excuses.outages) == ({"h2"}, set(), [])
    assert admitted["h2"] - admitted["h1"] == pytest.approx(MEETING_SECONDS, abs=0.2)


def test_a_clone_has_a_new_image_and_the_others_the_one_that_was_kept() -> None:
    platform, servers = deployed(1)
    platform.take_image()
    kept = ("h1", servers.time)
    platform.play(Operation(Kind.CLONE, 2, True))
    platform.play(Operation(Kind.OLD_IMAGE, 3, True))
    platform.play(Operation(Kind.ROLL_BACK, 1, True))
    assert servers.images["h1"] == servers.images["h3"] == kept
    assert servers.images["h2"] not in (kept, None)
    assert not platform.excuses.outages


def test_the_return_of_hosts_that_were_recovered_away_excuses_nothing() -> None:
    platform, servers = deployed(3)
    platform.play(Operation(Kind.RECOVER, 3, True))
    (outage,) = platform.excuses.outages
    first_kill, *_, last_kill = platform.excuses.kills
    assert first_kill[0] < outage.began == last_kill[0]
    assert outage.ended <= servers.ready_at[last_kill[1]] - servers.start_seconds


def test_a_host_that_is_never_ready_needs_an_operator() -> None:
    platform, servers = deployed(3)
    servers.start_seconds = math.inf
    with pytest.raises(Stuck, match="h4"):
        platform.play(Operation(Kind.SCALE, 4))


@pytest.mark.slow
@pytest.mark.parametrize("leaves", [False, True])
@pytest.mark.parametrize("choose", [draw, draw_accident])
def test_each_operation_ends_with_its_hosts_ready_and_its_excuses_over(
    choose: Callable[..., Operation], leaves: bool
) -> None:
    random, sizes = Random(0), set()
    for seed in range(150):
        platform, _ = deployed(random.randint(1, HOSTS_MAX), leaves=leaves, seed=seed)
        size = len(platform.pods)
        operation = choose(random, size, leaves=leaves)
        platform.play(operation)
        if not platform.excuses.fatal:
            sizes.add(len(platform.ready()))
            assert len(platform.ready()) == operation.size_after(size)
            assert not any(map(platform.excuses.holds, Excuse)), operation
    assert sizes == set(range(1, HOSTS_MAX + 1))
