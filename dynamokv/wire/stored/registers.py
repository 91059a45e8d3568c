"""The register of an atomic key, as found in its record."""

from __future__ import annotations

from contextlib import suppress

from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import Register
from dynamokv.wire.stored import record as records


def latest(record: bytes) -> Register | None:
    """The register that counts in a record; None if there is none."""
    value = records.only_value(record)
    if value is not None:
        try:
            return atomic.decode(value)
        except ValueError:
            return None
    found: list[tuple[bytes, int, Register]] = []
    for version in records.decode(record).versions if record else ():
        with suppress(ValueError):
            register = atomic.decode(version.value)
            found.append((register.ballot, version.dot.time, register))
    return max(found)[2] if found else None
