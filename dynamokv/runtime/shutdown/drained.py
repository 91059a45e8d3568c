"""The mark of a drained member: one that has handed over while its server still runs.

Rules:
    - A worker of the same server that takes the member over forwards calls, and does not join the
      ring just before the host stops. If the member has stepped aside, that worker says so again.
      Any other process returns to the ring.
    - The mark expires. So a host that does not stop after all returns to the ring.
"""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from dynamokv.runtime.threads.file_changes import FileChanges
from dynamokv.storage.files import open_private

DRAINED: Final = "DRAINED.stamp"

GRACE_PERIODS: Final = 2
"""The mark lasts for this many grace periods. The platform stops the host within the first."""


class DrainMark:
    """A file in the member's directory, which holds the id of the application."""

    def __init__(self, folder: Path, application: str, grace_period: float) -> None:
        self._path = folder / DRAINED
        self._application = application.encode()
        self.seconds = GRACE_PERIODS * grace_period
        self._changes = FileChanges()

    def renew(self) -> None:
        self._changes.make(self._write)  # if that fails, a takeover costs a copy

    def _write(self) -> None:
        with os.fdopen(open_private(self._path, os.O_WRONLY | os.O_TRUNC), "wb") as file:
            file.write(self._application)

    def seconds_left(self) -> float:
        """For how long it still holds for this application; 0 if it does not."""
        with suppress(OSError):
            if self._path.read_bytes() == self._application:
                return max(0.0, self.seconds - abs(time.time() - self._path.stat().st_mtime))
        return 0.0

    def is_stop_due(self) -> bool:
        """Whether the mark is in its first grace period."""
        return self.seconds_left() > self.seconds - self.seconds / GRACE_PERIODS

    def clear(self) -> None:
        self._changes.make(self._path.unlink)
