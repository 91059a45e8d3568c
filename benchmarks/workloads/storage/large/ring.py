"""The large ring: its members with their meters, a client, and the version of each key."""

from __future__ import annotations

import asyncio
import random
import re
import shutil
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

from benchmarks.harness.cluster import free_ports
from benchmarks.harness.figures import progress
from benchmarks.workloads.storage.large.member import LargeMember
from benchmarks.workloads.storage.large.usage import Meter, disk_bytes
from benchmarks.workloads.storage.large.values import DELETED, Values, key_of
from dynamokv import ClientConfig, DistributedKVStore
from dynamokv.bench.child import Child, Processes
from dynamokv.limits import MiB

WRITERS: Final = 4
BATCH_BYTES: Final = MiB
"""The writers together fill the 4 MiB that a client keeps in flight."""

BATCH_KEYS: Final = 500
SAMPLED_KEYS: Final = 200
POLL_SECONDS: Final = 0.25
PROGRESS_SECONDS: Final = 30.0
RETRY_SECONDS_MAX: Final = 300.0
SETTLE_SECONDS_MAX: Final = 1800.0


class LargeRing(Processes):
    """Members with the default settings, whose directories are in ``folder`` if that is given.

    Attributes:
        versions: the current version of each key, by its number.
        failures: the writes that failed, by ``cause_of`` their error.
        doing: what the run waits for, to be shown during a long step.
    """

    client: DistributedKVStore

    def __init__(self, keys: int, value_bytes: int, folder: Path | None) -> None:
        super().__init__()
        parent = folder.resolve() if folder else self.folder
        parent.mkdir(parents=True, exist_ok=True)
        self.data = Path(self.enter_context(tempfile.TemporaryDirectory("", "ring-", parent)))
        self.members: dict[str, Child] = {}
        self.meters: dict[str, Meter] = {}
        self.addresses: dict[str, str] = {}
        self.values, self.versions = Values(value_bytes), bytearray(keys)
        self.failures = Counter[str]()
        self.doing = ""
        self._random = random.Random(0)

    # Members.

    @property
    def seeds(self) -> tuple[str, ...]:
        return tuple(self.addresses.values())

    async def found(self) -> None:
        """Start an empty ring of three, and connect the client to it."""
        ports = zip("abc", free_ports(3), strict=True)
        self.addresses = {name: f"127.0.0.1:{port}" for name, port in ports}
        starts = (self.start(it, address=self.addresses[it], expect_members=3) for it in "abc")
        await asyncio.gather(*starts)
        client = DistributedKVStore(config=ClientConfig(nodes=self.seeds))
        self.client = await self.enter_async_context(client)
        await self.settle()

    async def start(self, name: str, **settings: Any) -> None:
        self.doing = f"starting {name}"
        child = self.members[name] = await self.spawn(LargeMember)
        self.meters[name] = Meter(child.pid, self.data / name)
        settings |= {"data_dir": self.data / name, "seeds": self.seeds}
        self.addresses[name] = await child.run(LargeMember.start, settings)

    async def kill(self, name: str, *, wipe: bool = False) -> str:
        """Kill a member, and return its address. ``wipe`` deletes its data."""
        del self.meters[name]
        await self.members.pop(name).kill()
        while wipe and (self.data / name).exists():  # A helper may still create a file.
            await asyncio.to_thread(shutil.rmtree, self.data / name, ignore_errors=True)
        return self.addresses.pop(name)

    async def each(self, job: Callable[..., Any], *args: Any, **kwargs: Any) -> dict[str, Any]:
        """The results of a job on all members, by their names."""
        jobs = (member.run(job, *args, **kwargs) for member in self.members.values())
        return dict(zip(self.members, await asyncio.gather(*jobs), strict=True))

    async def unfinished(self) -> set[str]:
        """The kinds of background work that any member has left."""
        work = set[str]().union(*(await self.each(LargeMember.unfinished)).values())
        if work:
            return work
        roots = set[Any]().union(*(await self.each(LargeMember.roots)).values())
        return {"repair"} if len(roots) > len(dict(roots)) else set()

    async def settle(self, *only: str) -> None:
        """Wait until all copies agree and no work is left, or ``only`` for these kinds of work."""
        deadline = time.monotonic() + SETTLE_SECONDS_MAX
        while left := [it for it in await self.unfinished() if it in only or not only]:
            self.doing = f"waiting for {', '.join(sorted(left))}"
            if time.monotonic() > deadline:
                raise TimeoutError(f"still {self.doing} after {SETTLE_SECONDS_MAX:.0f} s")
            await asyncio.sleep(POLL_SECONDS)

    # Meters.

    def sizes(self) -> dict[str, int]:
        return {name: disk_bytes(self.data / name) for name in self.members}

    async def reset_meters(self) -> None:
        await self.each(LargeMember.take_compacted)
        for meter in self.meters.values():
            meter.reset()

    async def watch(self) -> None:
        """Sample the meters and show the progress, until cancelled."""
        while True:
            for _ in range(int(PROGRESS_SECONDS / POLL_SECONDS)):
                await asyncio.sleep(POLL_SECONDS)
                for meter in self.meters.values():
                    meter.sample()
            sizes = " / ".join(f"{size / 1e6:,.0f}" for size in self.sizes().values())
            progress(f"  {sizes} MB on disk, {self.doing}")

    # Keys.

    def sample(self, count: int) -> list[int]:
        return self._random.sample(range(len(self.versions)), min(count, len(self.versions)))

    async def write(self, numbers: Sequence[int], *, delete: bool = False) -> None:
        """Give these keys their next values, or delete them, at full speed."""
        fitting = BATCH_KEYS if delete else BATCH_BYTES // self.values.size_bytes
        step = max(1, min(BATCH_KEYS, fitting))
        starts = iter(range(0, len(numbers), step))

        async def writer() -> None:
            for start in starts:
                self.doing = f"at key {start:,} of {len(numbers):,}"
                await self._write_batch(numbers[start : start + step], delete=delete)

        async with asyncio.TaskGroup() as group:
            for _ in range(WRITERS):
                group.create_task(writer())

    async def _write_batch(self, numbers: Sequence[int], *, delete: bool) -> None:
        items: dict[Any, Any] = {}
        for number in numbers:
            self.versions[number] = DELETED if delete else self.versions[number] + 1
            items[key_of(number)] = self.values.of(number, self.versions[number])
        call: Any = self.client.batch_delete if delete else self.client.batch_put
        deadline = time.monotonic() + RETRY_SECONDS_MAX
        while not (result := await call(items, partial=True)).ok:
            if time.monotonic() > deadline:
                result.raise_for_errors()
            self.failures.update(map(cause_of, result.errors.values()))
            items = {key: items[key] for key in result.errors}
            await asyncio.sleep(POLL_SECONDS)

    async def count_wrong(self, suspects: Sequence[int] = ()) -> int:
        """Read these keys and some random ones at every member."""
        versions = {it: self.versions[it] for it in (*suspects, *self.sample(SAMPLED_KEYS))}
        wrong = await self.each(LargeMember.count_wrong, versions, self.values.size_bytes)
        return sum(wrong.values())


def cause_of(error: BaseException) -> str:
    """An error's name and message, without the numbers in which equal failures differ."""
    return re.sub(r"\d[\d.,:]*", "N", f"{type(error).__name__} ({error})")
