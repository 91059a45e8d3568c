"""A Redis without a log, and its blocking client, as the subject of a child."""

from __future__ import annotations

import contextlib
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from benchmarks.harness import servers
from benchmarks.harness.figures import Results


def has_redis(results: Results) -> bool:
    """Whether Redis is installed. If it is not, the report says how to install it."""
    if how := servers.missing("redis"):
        results.notes.append(f"skipped: redis is not installed: {how}")
    return not how


@contextlib.contextmanager
def redis_client(folder: Path) -> Iterator[Any]:
    import redis

    with (
        servers.redis(Path(tempfile.mkdtemp("", "redis-", folder))) as port,
        redis.Redis(servers.HOST, port, socket_timeout=None) as client,
    ):
        client.config_set("appendonly", "no")  # A rewrite of the log would compete for the CPU.
        yield client


def port_of(client: Any) -> int:
    return int(client.config_get("port")["port"])
