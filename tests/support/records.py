"""Records and their versions, made by hand."""

from __future__ import annotations

from dynamokv.causality.vector_clock import Context, Dot, KeyState, Version
from dynamokv.records import record as records
from dynamokv.types import Actor


def record(*versions: Version, knows: Context | None = None) -> bytes:
    """A record of these versions, which has seen more besides."""
    context = dict(knows or {})
    for version in versions:
        context[version.dot.actor] = max(version.dot.time, context.get(version.dot.actor, 0))
    return records.encode(KeyState(tuple(sorted(versions)), context))


def value(actor: Actor, time: int, expires_ms: int = 0) -> Version:
    return Version(Dot(actor, time), b"v", False, expires_ms)


def tombstone(actor: Actor, time: int) -> Version:
    return Version(Dot(actor, time), b"", True)
