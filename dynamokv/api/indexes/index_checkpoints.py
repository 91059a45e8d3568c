"""The checkpoint of an index's build, by which its callers share the work.

Many hosts may call ``create_index`` at their start. One of them builds, and saves a checkpoint at
each step. The others wait. If the checkpoint stops changing, one of them goes on from there.

Rules:
    - The checkpoint is not a lock. Two builders do no harm, so a wrong clock only costs work.
    - A builder stops for another builder only if that builder has got further. So even the slowest
      build ends.
    - A checkpoint is valid only in the ring that saved it, and only while the bucket's catalog (the
      key that lists its indexes) has the same version. A checkpoint that a restore has brought back
      says nothing about the restored entries.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.api.atomic import calls
from dynamokv.api.atomic.bucket_catalog import catalogs_of
from dynamokv.api.indexes.index_checks import IndexTally
from dynamokv.api.indexes.index_entries import place_of_entries
from dynamokv.api.plumbing.calls import Call, Scope
from dynamokv.records.keys import BUILD_BUCKET, atomic_name
from dynamokv.util.classes import NamedTuple

FORMAT: Final = 1

PATIENCE_MS: Final = 3000
"""After this time without a new checkpoint, a builder counts as dead. A step of a build takes under
a second."""

KEPT_MS: Final = 7 * 86_400_000
"""After this time, the checkpoint of an abandoned build expires."""


class BuildCheckpoint(NamedTuple):
    """How far a build is.

    Attributes:
        position: a row key, in the order in which a build lists the items. All items before it have
            their index entries. It is empty at the start.
        counts: four numbers for the items before ``position``: items, missing entries, stale
            entries, and items that cannot be indexed.
        left_out: empty, unless an earlier release has skipped items that cannot be indexed. The
            build then starts again from the beginning.
        adding: the entries that the next step adds. If the builder dies in that step, some of them
            may be left pointing at items that have changed.
        saved_ms: the builder's wall time when it saved the checkpoint; 0 if it has stopped
            building.
    """

    position: bytes = b""
    counts: Any = (0, 0, 0, 0)
    left_out: Any = ()
    adding: Any = ()
    saved_ms: int = 0

    def tally(self) -> IndexTally:
        """The counts from which a builder goes on."""
        return IndexTally(self.counts)


class SharedCheckpoint:
    """The key with the checkpoint of one index.

    Attributes:
        tag: the ring's id, and the version of the catalog's key. The builder sets it whenever it
            reads the catalog. A checkpoint that was saved with another tag does not count.
    """

    def __init__(self, items: Scope, name: str) -> None:
        prefix = atomic_name(BUILD_BUCKET, b"")
        # The key is the common prefix of the index's entries, which names the bucket and the index.
        self._key = place_of_entries(items, name)[1]
        self._scope = catalogs_of(items)._replace(prefix=prefix, ttl_ms=KEPT_MS)
        self._version = 0
        self._unchanged_since = 0.0
        self.tag: list[object] = []

    def read(self) -> Call[BuildCheckpoint]:
        """The stored checkpoint. If there is none with the right ``tag``, an empty checkpoint, with
        which a build starts."""
        # The stored value is a list: the format, the tag, and then the checkpoint's fields.
        found = yield from calls.read(self._scope, self._key, default=None, timeout=None)
        if found.version != self._version:
            self._version = found.version
            self._unchanged_since = self._scope.clock.monotonic()
        is_valid = type(found.value) is list and found.value[:2] == [FORMAT, self.tag]
        return BuildCheckpoint(*found.value[2:]) if is_valid else BuildCheckpoint()

    def has_builder(self, found: BuildCheckpoint) -> bool:
        """Whether a builder seems to be alive: the checkpoint that was last read was saved within
        ``PATIENCE_MS``, and this caller has not watched it stay the same for that long."""
        clock = self._scope.clock
        watched_ms = (clock.monotonic() - self._unchanged_since) * 1000
        return max(watched_ms, clock.wall_ms() - found.saved_ms) < PATIENCE_MS

    def save(self, checkpoint: BuildCheckpoint, *, goes_on: bool = True) -> Call[bool]:
        """Replace the checkpoint that was last read. False if another caller has replaced it first.
        With ``goes_on=False``, the checkpoint tells the next caller to take over at once."""
        saved = checkpoint._replace(saved_ms=self._scope.clock.wall_ms() if goes_on else 0)
        value = [FORMAT, self.tag, *saved]
        done = yield from calls.write(self._scope, self._key, value, version=self._version)
        self._version = done.version if done.applied else self._version
        return done.applied

    def delete(self) -> Call[bool]:
        """Remove it, once the build has ended."""
        return calls.delete(self._scope, self._key)
