"""The size of everything that a ring keeps or sends, by kind. Nothing here lists the kinds, so a
new row, message or table is measured without a change."""

from __future__ import annotations

import gc
import re
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from enum import Enum
from types import BuiltinFunctionType, CodeType, FunctionType, ModuleType
from typing import Final

from dynamokv.protocol.base.effects import Received
from dynamokv.records import keys
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.frame import encode_single

Sizes = Counter[str]
"""Bytes, by kind."""

POINTER_BYTES: Final = 8

_CONTAINERS: Final = (dict, list, set, frozenset, tuple, deque)
_SHARED: Final = (type, ModuleType, CodeType, BuiltinFunctionType, Enum)
_SIMULATOR: Final = ("dynamokv.testing", "tests.", "logging", "random")
_PREFIXES: Final = {
    value: name.lower()
    for name, value in vars(keys).items()
    if isinstance(value, bytes) and len(value) == 2 and not name.startswith("END")
}


def largest(each: Iterable[Sizes]) -> Sizes:
    """For each kind, its largest size."""
    found = Sizes()
    for sizes in each:
        found |= sizes
    return found


def row_sizes(member: Process) -> Sizes:
    """The keys and values of its store: data by bucket, and its own rows by name or prefix."""
    sizes = Sizes()
    for key, value in member.engine.scan(b"", b"\xff\xff\xff"):
        if key < keys.END_OF_DATA:
            bucket, name = keys.split_name(key[keys.ROW_PREFIX_BYTES :])
            kind = f"{bucket.decode() or 'default'}/{re.sub(rb'[0-9]+', b'*', name).decode()}"
        elif key.startswith(b"\xff\xff\0"):
            kind = "marks" if key[3:].startswith(b"marks") else key[3:].decode(errors="replace")
        else:
            kind = _PREFIXES.get(key[:2], key[:2].hex())
        sizes[f"rows {kind}"] += len(key) + len(value)
    return sizes


class MessageSizes:
    """A watcher of a cluster, which keeps the largest message of each type."""

    def __init__(self) -> None:
        self.sizes = Sizes()

    def __call__(self, process: Process, event: object, effects: object) -> None:
        if type(event) is Received:
            kind = f"message {type(event.message).__name__}"
            self.sizes[kind] = max(self.sizes[kind], len(encode_single(b"", event.message)))


def table_sizes(process: Process) -> Sizes:
    """All that the production objects of a process refer to. Each container and string counts for
    the attribute that is nearest on the way to it, such as ``Peers.up``."""
    sizes = Sizes({"table links": POINTER_BYTES * len(process.endpoint.links)})
    roots = [process.core, process.executor, process.calls, process.committer]
    # The store is counted as rows.
    seen = {id(process.committer and process.engine), *map(id, roots)}
    queue = deque((root, "") for root in roots if root is not None)
    while queue:
        thing, kind = queue.popleft()
        if isinstance(thing, deque) and thing.maxlen:  # a window, which traffic fills
            sizes[f"table {kind}"] += POINTER_BYTES * thing.maxlen
            continue
        if isinstance(thing, (bytes, bytearray, str)):
            sizes[f"table {kind}"] += len(thing)
        elif isinstance(thing, int):
            sizes[f"table {kind}"] += thing.bit_length() // 64 * POINTER_BYTES
        elif isinstance(thing, _CONTAINERS):
            sizes[f"table {kind}"] += POINTER_BYTES * len(thing)
        for part, part_kind in _parts(thing, kind):
            is_skipped = isinstance(part, _SHARED) or type(part).__module__.startswith(_SIMULATOR)
            if not is_skipped and id(part) not in seen:
                seen.add(id(part))
                queue.append((part, part_kind))
    return sizes


def _parts(thing: object, kind: str) -> Iterator[tuple[object, str]]:
    if isinstance(thing, FunctionType):  # without its module's globals
        parts = thing.__closure__ or ()
    elif isinstance(thing, dict):
        parts = (*thing.keys(), *thing.values())
    elif isinstance(thing, _CONTAINERS) or not type(thing).__module__.startswith("dynamokv"):
        parts = gc.get_referents(thing)
    else:
        parts = ()
    yield from ((part, kind) for part in parts)
    if type(thing).__module__.startswith("dynamokv"):
        slots = (name for base in type(thing).__mro__ for name in vars(base).get("__slots__", ()))
        for name in (*getattr(thing, "__dict__", ()), *slots):
            if not name.startswith("__"):
                yield getattr(thing, name, None), f"{type(thing).__name__}.{name}"
