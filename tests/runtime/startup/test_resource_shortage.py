"""Joining and connecting with too little: an error in time, and nothing half-made."""

from __future__ import annotations

import asyncio
import gc
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

import dynamokv
from dynamokv import AsyncNode, DistributedKVStore, join  # now, as their import opens files
from dynamokv.util import resources
from tests.shortage import descriptors_left, nothing_left, threads_left
from tests.support import needs

ROOT = Path(__file__).resolve().parents[3]
SECONDS = 3.0


SEED = """
import sys, dynamokv
with dynamokv.join("127.0.0.1:0") as kv:
    print(kv.address, flush=True)
    sys.stdin.read()
"""


@pytest.fixture(scope="module")
def seed() -> Iterator[str]:
    """A member in another process: in this one it would be short as well."""
    command = [sys.executable, "-c", SEED]
    with subprocess.Popen(
        command, cwd=ROOT, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as process:
        assert process.stdout is not None
        yield process.stdout.readline().strip()
        process.kill()


def join_in_memory(seed: str, folder: Path) -> None:
    join(timeout=SECONDS).close()


def join_on_disk(seed: str, folder: Path) -> None:
    join(data_dir=folder, timeout=SECONDS).close()


def connect(seed: str, folder: Path) -> None:
    dynamokv.connect([seed], timeout=SECONDS).close()


async def _join_async(folder: Path) -> None:
    async with AsyncNode(data_dir=folder, timeout=SECONDS):
        pass


async def _connect_async(seed: str) -> None:
    async with DistributedKVStore([seed], timeout=SECONDS):
        pass


def join_async(seed: str, folder: Path) -> None:
    asyncio.run(_join_async(folder))


def connect_async(seed: str, folder: Path) -> None:
    asyncio.run(_connect_async(seed))


Opening = Callable[[str, Path], None]
OPENINGS = (join_in_memory, join_on_disk, connect)


def opened(opening: Opening, seed: str, folder: Path) -> bool:
    """Whether it worked; False when it said in our own words that it did not."""
    try:
        opening(seed, folder)
    except dynamokv.DynamoKVError:
        return False
    finally:
        gc.collect()
    return True


@pytest.mark.slow
@pytest.mark.parametrize("opening", OPENINGS)
def test_it_opens_with_what_it_says_that_it_needs(
    opening: Opening, seed: str, tmp_path: Path
) -> None:
    with nothing_left(), descriptors_left(resources.START - 1):
        with pytest.raises(dynamokv.ResourceExhausted, match=str(resources.START)):
            opening(seed, tmp_path / "a")
        assert not (tmp_path / "a").exists()
    with nothing_left(), descriptors_left(resources.START):
        opening(seed, tmp_path / "a")


@pytest.mark.slow
@pytest.mark.parametrize("opening", OPENINGS)
def test_an_application_may_take_them_at_any_moment(
    opening: Opening, seed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As if they went right after the first look: every step that comes then fails by itself."""
    monkeypatch.setattr(resources, "START", resources.LOOP)
    sweep(opening, seed, tmp_path, range(0, 33, 3))


@pytest.mark.chaos
@pytest.mark.timeout(600)
@pytest.mark.parametrize("first_look", [True, False])
@pytest.mark.parametrize("opening", OPENINGS)
def test_with_any_number_of_descriptors(
    opening: Opening, seed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first_look: bool
) -> None:
    if not first_look:
        monkeypatch.setattr(resources, "START", resources.LOOP)
    sweep(opening, seed, tmp_path, range(61))


def sweep(opening: Opening, seed: str, top: Path, numbers: range) -> None:
    """Open with each number of descriptors, and then with enough."""
    outcomes = []
    for number in numbers:
        folder = top / str(number)
        with nothing_left():
            with descriptors_left(number):
                outcomes.append(opened(opening, seed, folder))
            opening(seed, folder)
    assert outcomes == sorted(outcomes), "more descriptors are never worse"
    assert {*outcomes} == {False, True}


@pytest.mark.slow
@pytest.mark.parametrize("opening", [*OPENINGS, join_async, connect_async])
def test_with_any_number_of_threads(opening: Opening, seed: str, tmp_path: Path) -> None:
    for number in range(20):
        folder = tmp_path / str(number)
        with nothing_left():
            with pytest.MonkeyPatch.context() as patch:
                threads_left(patch, number)
                worked = opened(opening, seed, folder)
            opening(seed, folder)
        if worked:
            break
    assert worked
    assert number


@pytest.mark.slow
def test_what_runs_needs_no_more_threads(
    seed: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        nothing_left(),
        dynamokv.join(data_dir=tmp_path / "a") as kv,
        dynamokv.connect([seed]) as client,
    ):
        threads_left(monkeypatch, 0)
        for store in (kv, client):
            store.put("key", 1)
            assert store.get("key") == 1


LITTLE_MEMORY = """
import resource, sys, dynamokv
from pathlib import Path
used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
resource.setrlimit(resource.RLIMIT_AS, (used + int(sys.argv[1]) * 2**20, resource.RLIM_INFINITY))
try:
    with dynamokv.join(timeout=3) as kv:
        kv.put("key", 1)
        assert kv.get("key") == 1
except dynamokv.ResourceExhausted:
    print("refused")
else:
    print("joined")
"""


@needs.proc
@pytest.mark.slow
def test_with_little_memory() -> None:
    outcomes = []
    for mebibytes in (0, 10, 20, 30, 40, 1000):
        command = [sys.executable, "-c", LITTLE_MEMORY, str(mebibytes)]
        run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=20)
        assert run.returncode == 0, run.stderr
        outcomes.append(run.stdout)
    assert {*outcomes} == {"refused\n", "joined\n"}


THREADS = """
import resource, threading
from pathlib import Path
from dynamokv.util.threads import OwnThread
over, outcomes = threading.Event(), []
for kibibytes in (*range(0, 800, 8), 20 << 10):  # beyond the stack of the thread
    thread = OwnThread("dynamokv-test", over.wait)
    used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
    limit = used + (8 << 20) + kibibytes * 1024
    resource.setrlimit(resource.RLIMIT_AS, (limit, resource.RLIM_INFINITY))
    try:
        thread.start()
        outcomes.append("started")
    except RuntimeError:
        outcomes.append("refused")
    resource.setrlimit(resource.RLIMIT_AS, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))
print(outcomes[0], outcomes[-1])
"""


@needs.proc
@pytest.mark.slow
def test_a_thread_that_has_no_memory_to_begin_is_refused() -> None:
    """Python itself would wait for it for ever."""
    command = [sys.executable, "-c", THREADS]
    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=20)
    assert (run.stdout, run.stderr) == ("refused started\n", "")
