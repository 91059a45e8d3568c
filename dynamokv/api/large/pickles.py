"""Pickling that stops at the size of a large entry, so that a huge value is not copied."""

from __future__ import annotations

import io
import pickle
from typing import Any

from dynamokv.api.large.heads import BYTES_MAX
from dynamokv.api.values import too_large


class _BoundedBuffer(io.BytesIO):
    """Refuses to grow beyond the size of a large entry."""

    def write(self, data: Any, /) -> int:
        if (size_bytes := self.tell() + memoryview(data).nbytes) > BYTES_MAX:
            raise too_large(size_bytes, BYTES_MAX)
        return super().write(data.raw() if type(data) is pickle.PickleBuffer else data)


def pickled(value: Any) -> bytes:
    """``pickle.dumps`` with the highest protocol. Raises ``ValueTooLarge``."""
    pickle.dump(value, buffer := _BoundedBuffer(), pickle.HIGHEST_PROTOCOL)
    return buffer.getvalue()
