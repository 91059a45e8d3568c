"""The scale model: a member whose sizes are divided, so that a small store has many levels.

All that a store's life needs of dynamokv's internals is in this module. A constant that has been
renamed fails the run, because the model would be wrong without it.
"""

from __future__ import annotations

import contextlib
import pkgutil
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final
from unittest import mock

from benchmarks.harness import stores
from dynamokv import Node
from dynamokv.limits import PARTITIONS_DEFAULT, MiB
from dynamokv.storage.lsm.engine import LSMEngine
from dynamokv.storage.lsm.options import LSMOptions
from dynamokv.storage.rocksdb import RocksDBEngine

SIZES: Final = (
    "dynamokv.protocol.replica.saved_trees.JOURNAL_BYTES",
    "dynamokv.protocol.replica.saved_trees.UNSAVED_ROWS",
    "dynamokv.protocol.replica.saved_trees.UNSAVED_BYTES",
    "dynamokv.protocol.replica.trees.MEMBER_BYTES",
    "dynamokv.storage.lsm.space.TRAFFIC_SECONDS",
    "dynamokv.storage.lsm.space.ESTIMATED_BYTES_PER_SECOND",
    "dynamokv.storage.lsm.space.QUIET_GARBAGE_BYTES",
)
PERIODS: Final = ("dynamokv.storage.lsm.compaction.job_threads.IDLE_SECONDS",)
WEEKLY_SCRUB: Final = tuple(
    f"dynamokv.protocol.repair.anti_entropy.tree_builder.{name}"
    for name in ("PASS_MS", "POLL_SECONDS", "LOOK_BACK_MS")
)
"""The periods of the scrub without a ``tree_check_interval``."""

DATA_FILE: Final = re.compile(r"table-|wal-|build-|\d")
"""The tables and logs of both engines. The scale would magnify the files of a fixed size."""


@dataclass(slots=True)
class Model:
    """An engine whose sizes are divided by ``scale``, and its scrub periods by ``speedup``."""

    engine: str
    scale: int
    speedup: float = 1.0
    _opened: Any = field(default=None, init=False)

    @contextlib.contextmanager
    def member(self, settings: Mapping[str, Any]) -> Iterator[Node]:
        own = {
            "engine": self._open,
            "partitions": PARTITIONS_DEFAULT // self.scale,
            "durability": "fsync",
            "request_timeout": 120,
        }
        interval = stores.node_config({}).tree_check_interval
        periods = PERIODS if interval else PERIODS + WEEKLY_SCRUB
        if interval and self.speedup != 1:  # A partition stands for ``scale`` partitions.
            own["tree_check_interval"] = interval * self.scale / self.speedup
        with contextlib.ExitStack() as stack:
            for names, divisor in ((SIZES, self.scale), (periods, self.speedup)):
                for name in names:
                    value = pkgutil.resolve_name(name)
                    stack.enter_context(mock.patch(name, type(value)(value / divisor)))
            yield stack.enter_context(stores.blocking_member({**own, **settings}))

    def without_pauses(self) -> contextlib.AbstractContextManager[object]:
        """The LSM engine purges when writes pause. To a scaled one, any short wait is a pause."""
        if self.scale == 1:
            return contextlib.nullcontext()
        return mock.patch("dynamokv.storage.lsm.space.QUIET_SHARE", 2.0)

    def is_behind(self) -> bool:
        """Whether a writer should wait, so that the machine's speed hardly changes the counts."""
        stats = self._opened.stats()
        if self.engine == "rocksdb":
            return bool(stats["compactions_running"] or stats["flushes_running"])
        return bool(stats["memtables"] > 1 or stats["level_0_tables"] >= LSMOptions().merge_tables)

    def _open(self, directory: Path) -> Any:
        self._opened = self._lsm(directory) if self.engine == "lsm" else self._rocksdb(directory)
        return self._opened

    def _lsm(self, directory: Path) -> LSMEngine:
        usual, sizes = LSMOptions(), ("memtable_bytes", "table_bytes", "level_bytes", "cache_bytes")
        scaled = {name: getattr(usual, name) // self.scale for name in sizes}
        scrub_seconds = usual.scrub_seconds / self.speedup
        return LSMEngine(directory, LSMOptions(scrub_seconds=scrub_seconds, **scaled))

    def _rocksdb(self, directory: Path) -> RocksDBEngine:
        unit = MiB // self.scale

        def tune(options: Any) -> None:
            options.set_target_file_size_base(64 * unit)
            options.set_max_bytes_for_level_base(256 * unit)

        return RocksDBEngine(directory, cache_bytes=64 * unit, memtable_bytes=32 * unit, tune=tune)


def data_bytes(directory: Path) -> int:
    """The size of a store's tables and logs."""
    total = 0
    for path in directory.iterdir():
        with contextlib.suppress(FileNotFoundError):  # A compaction has removed it.
            total += path.stat().st_size if DATA_FILE.match(path.name) else 0
    return total


def is_building(directory: Path) -> bool:
    """Whether the LSM engine is writing a table."""
    return any(directory.glob("build-*"))
