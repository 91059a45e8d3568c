"""All targets: samples that each accepts, and the function that gets what became of them."""

from __future__ import annotations

import gzip
import json
from collections.abc import Callable
from decimal import Decimal
from pathlib import Path
from typing import Final, NamedTuple

import cbor2

import dynamokv
from dynamokv.storage.lsm.manifest.codec import encode_edit
from dynamokv.storage.lsm.sstable.block import encode_block
from dynamokv.storage.lsm.wal.batch import encode_batch
from tests.fuzz import disk, text, wire
from tests.storage.lsm.test_golden import EDITS
from tests.wire.samples import MESSAGES, MODEST, pack
from tests.wire.test_golden import RECORD

GOLDEN: Final = Path(__file__).parents[1] / "golden"

BLOCK: Final = encode_block([b"a", b"bb", b"ccc"], [b"1", None, b"3" * 40], b"tag")
LINES: Final = b'{"key": "a", "value": 1}\n{"key": {"$bytes": "AA=="}}\n'
ENTRY: Final = {"bucket": "b", "key": "a", "value": {"$set": [1]}, "ttl": 5, "set": True}

Run = Callable[[bytes], object]


class Target(NamedTuple):
    """One parser.

    Attributes:
        samples: what it accepts.
        begin: makes the function to call. It may raise only if there is a bug.
        runs: how many inputs continuous integration tries.
    """

    samples: Callable[[], list[bytes]]
    begin: Callable[[], Run]
    runs: int = 2000


def _golden(*names: str) -> Callable[[], list[bytes]]:
    return lambda: [(GOLDEN / name).read_bytes() for name in names]


def _frames() -> list[bytes]:
    return [pack(*MESSAGES), *(pack(message) for message in MESSAGES + MODEST)]


def _store_file(kind: str) -> Target:
    return Target(
        lambda: [disk.store()[disk.file_of_store(kind)]], lambda: disk.StoreFile(kind), 200
    )


def _imported(format: str, *samples: bytes) -> Target:
    return Target(lambda: list(samples), lambda: text.imported(format), 1000)


def _settings() -> list[bytes]:
    return [
        b"address=127.0.0.1:7401\nseeds=localhost:1, [::1]:2\nweight=7\nrate_limit=5MiB/s burst 1s",
        b"request_timeout=500ms\nconsistency=all\npartitions=64\nbucket_rate_limits=a=1/s; b=2/s",
        b"data_dir=~/ring\nreplace=10.0.0.1:2\nmemtable_bytes=32MiB\nzone=a\ninsecure=yes\nn=5",
    ]


def _keys() -> list[bytes]:
    secret = "dynamokv-secret-awh6vh7dxcjg3eudgohqmoekrmv4eopjjwxcxgpoolidwlbombxwp5if"
    public = dynamokv.public_key(secret)
    return [secret.encode(), f"# keys\nmember {public} a\nclient {public}\n".encode()]


TARGETS: Final[dict[str, Target]] = {
    "frames": Target(_frames, lambda: wire.frames),
    "member": Target(_frames, wire.Member),
    "record": Target(lambda: [RECORD], lambda: wire.record),
    "context": Target(lambda: [RECORD, bytes(40)], lambda: wire.context),
    "ring-record": Target(_golden("record-ring-v1.bin"), lambda: wire.ring_record, 1000),
    "log": _store_file("wal"),
    "manifest": _store_file("manifest"),
    "table": _store_file("table"),
    "batch": Target(lambda: [encode_batch(rows) for rows in disk.BATCHES], lambda: disk.batch),
    "block": Target(lambda: [BLOCK], lambda: disk.block),
    "edit": Target(lambda: [encode_edit(one) for one in EDITS], lambda: disk.edit),
    "tree": Target(lambda: [bytes(100)], lambda: disk.merkle_tree),
    "backup-list": Target(_golden("backup-list-v1.bin"), lambda: disk.backup_list),
    "backup-manifest": Target(_golden("backup-manifest-v1.bin"), lambda: disk.backup_manifest),
    "settings": Target(_settings, lambda: text.settings),
    "file": Target(_settings, text.File, 500),
    "keys": Target(_keys, lambda: text.keys),
    "lines": _imported(
        "jsonl", LINES, gzip.compress(LINES, mtime=0), LINES.decode().encode("utf-16")
    ),
    "json": _imported("json", LINES, json.dumps([ENTRY] * 2).encode(), b'{"a": 1.5, "b": [{}]}'),
    "csv": _imported("csv", b'key;value;ttl\r\na;"1\n""";5\r\n', b"sep=,\nkey,set,x\na,true,b"),
    "cbor": _imported("cbor", cbor2.dumps(ENTRY) * 2, cbor2.dumps(ENTRY | {"value": {Decimal(1)}})),
}
