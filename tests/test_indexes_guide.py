"""The steps of ``docs/guides/indexes.md`` add, change and drop an index while workers write."""

import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from itertools import count
from threading import Event

import pytest

import dynamokv
from dynamokv import Index, IndexNotReady
from tests.api.indexes.test_index_build_races import count_entries
from tests.documents import ROOT, python_blocks
from tests.waiting import SECONDS, until

pytestmark = pytest.mark.slow

PAGE = (ROOT / "docs/guides/indexes.md").read_text("utf-8")
KEYS, WORKERS, TURNS = 6, 2, 3


@dataclass(frozen=True)
class Release:
    """The indexes that an application declares, and those that it creates at its start and uses."""

    declared: tuple = ()
    used: tuple = ()


def staged(index):
    return index.key and Index(index.name, index.key, unique=index.unique, staged=True)


class Worker:
    """Writes the players of its own team, and compares each query with what it has written."""

    def __init__(self, team, address, pool):
        self.team, self.address, self.pool = team, address, pool
        self.players, self.numbers = {}, count()
        self.turns = self.queries = 0

    def start(self, release):
        self.stopping = Event()
        self.running = self.pool.submit(self._run, release, self.stopping)
        self.take_turns()

    def take_turns(self):
        wanted = self.turns + TURNS
        until(lambda: self.turns >= wanted or self.running.done(), "the worker's turns")
        assert not self.running.done(), self.running.result()

    def stop(self):
        self.stopping.set()
        self.running.result()

    def _run(self, release, stopping):
        with dynamokv.connect([self.address], timeout=SECONDS) as kv:
            players = kv.atomic("players", indexes=release.declared)
            for index in release.used:
                players.create_index(index)
            while not stopping.is_set():
                number = next(self.numbers)
                key = f"{self.team}-{number % KEYS}"
                if number % 5:
                    players[key] = self.players[key] = {"team": self.team, "score": number}
                elif self.players.pop(key, None):
                    players.delete(key)
                for index in release.used:
                    found = {it.key: it.value for it in players.query(index.name, self.team)}
                    assert found == self.players
                    self.queries += 1
                self.turns += 1


class Site:
    """A ring and its workers. Its methods are the steps of the guide."""

    def __init__(self, kv, pool):
        self.kv, self.release = kv, Release()
        self.workers = [Worker(f"team{number}", kv.address, pool) for number in range(WORKERS)]
        for worker in self.workers:
            worker.start(self.release)

    def deploy(self, **changes):
        self.release = replace(self.release, **changes)
        for worker in self.workers:
            worker.stop()
            worker.start(self.release)

    def declare(self, index):
        self.deploy(declared=(*self.release.declared, *[staged(index)] * bool(index.key)))

    def use(self, index):
        declared = tuple(index if it.name == index.name else it for it in self.release.declared)
        self.deploy(declared=declared, used=(*self.release.used, index))

    def stop_using(self, index):
        self.deploy(used=tuple(it for it in self.release.used if it is not index))

    def drop(self, index):
        assert self.kv.atomic("players").drop_index(index.name)
        for worker in self.workers:
            worker.take_turns()

    def undeclare(self, index):
        self.deploy(declared=tuple(it for it in self.release.declared if it is not index))

    def follow(self, task, index):
        """The page marks each step with its task and its method, as in ``<!-- add: use -->``."""
        steps = re.findall(rf"<!-- {task}: (\w+) -->", PAGE)
        assert steps
        for step in steps:
            getattr(self, step)(index)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (Index("team", field="team"), Index("ranking", field="team", sort_by="score")),
        (
            Index("team", lambda it: it["team"]),
            Index("ranking", lambda it: (it["team"], it["score"]), unique=True),
        ),
    ],
    ids=["by fields", "by functions"],
)
def test_an_index_is_added_changed_and_dropped_under_load(old, new):
    with dynamokv.join("127.0.0.1:0", partitions=4) as kv, ThreadPoolExecutor(WORKERS) as pool:
        site = Site(kv, pool)
        try:
            site.follow("add", old)
            site.follow("add", new)
            site.follow("drop", old)
            assert [(it.name, it.state) for it in kv.atomic("players").indexes()] == [
                (new.name, "ready")
            ]
            site.follow("drop", new)
        finally:
            for worker in site.workers:
                worker.stopping.set()
        for worker in site.workers:
            worker.stop()
            assert worker.queries
        players = kv.atomic("players", indexes=[old, new])
        assert players.indexes() == []
        assert count_entries(kv) == 0
        with pytest.raises(IndexNotReady):
            next(iter(players.query(old.name, "team0")))


def test_livez_answers_while_the_creation_at_the_start_waits_for_the_ring(monkeypatch, tmp_path):
    """After a stop of all hosts, this one starts first."""
    testclient = pytest.importorskip("fastapi.testclient")
    options = {"partitions": 4, "durability": "os"}
    with (
        dynamokv.join("127.0.0.1:0", data_dir=tmp_path / "a", **options) as a,
        dynamokv.join("127.0.0.1:0", seeds=[a.address], data_dir=tmp_path / "b", **options) as b,
    ):
        addresses = a.address, b.address
        a.atomic("users")["ada"] = {"email": "a@x"}
    for name, it in {
        "ADDRESS": addresses[1],
        "SEEDS": addresses[0],
        "PARTITIONS": 4,
        "DATA_DIR": tmp_path / "b",
    }.items():
        monkeypatch.setenv(f"DYNAMOKV_{name}", str(it))
    [code] = [it.code for it in python_blocks(PAGE) if "lifespan" in it.code]
    exec(code, names := {})  # noqa: S102
    with testclient.TestClient(names["app"]) as client:
        assert client.get("/ring/livez").status_code == 200
        assert client.get("/ring/readyz").status_code == 503
        with dynamokv.join(addresses[0], seeds=addresses[1:], data_dir=tmp_path / "a") as a:
            users = a.atomic("users")
            until(lambda: [it.state for it in users.indexes()] == ["ready"], "the index")
            assert [it.key for it in users.query("email", "a@x")] == ["ada"]
