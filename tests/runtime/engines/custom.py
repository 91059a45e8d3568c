"""Engines as a user would write them, as short as a member allows."""

from __future__ import annotations

import json
import zlib
from pathlib import Path

import dynamokv
from dynamokv.storage.memory import MemoryEngine


class FileEngine(MemoryEngine):
    """All rows in one file."""

    name = "rows.json"
    pack = unpack = staticmethod(bytes)

    def __init__(self, directory: Path, name: str = "") -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.path = directory / (name or self.name)
        rows = json.loads(self.unpack(self.path.read_bytes())) if self.path.exists() else {}
        super().__init__({bytes.fromhex(key): bytes.fromhex(row) for key, row in rows.items()})

    def close(self) -> None:
        rows = {key.hex(): row.hex() for key, row in self.rows.items()}
        self.path.write_bytes(self.pack(json.dumps(rows).encode()))


class ZipEngine(FileEngine):
    """No key can be seen in its file."""

    name = "rows.zip"
    pack, unpack = staticmethod(zlib.compress), staticmethod(zlib.decompress)


def member(directory: Path | None, engine=None, **settings) -> dynamokv.Node:
    return dynamokv.join(
        data_dir=directory, engine=engine, partitions=2, durability="os", **settings
    )


def fill(directory: Path, engine=None, **settings) -> None:
    with member(directory, engine, **settings) as kv:
        kv.put("balance", 100)


def balance(directory: Path, engine=None, **settings) -> int | None:
    with member(directory, engine, **settings) as kv:
        return kv.get("balance")
