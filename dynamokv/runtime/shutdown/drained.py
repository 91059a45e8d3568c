"""A file that marks a shared member as *drained*: it has given its data to the other members
because its host is about to stop, but its application server still runs.

The workers of that server may take the member over from each other meanwhile. Without the file, the
next of them would join the ring, and copy all the data back just before the stop. The *grace
period* is the time that the platform gives a host between the stop signal and the kill.

Rules:
    - The file, called the *mark*, names the application that was drained. If a worker of that
      application takes the member over, it forwards calls, and does not join the ring. If the
      member has kept its place in the ring for a later return, that worker tells the ring again
      that the host is about to stop.
    - If a process of any other application takes the member over, the member returns to the ring.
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
    """A file in the member's directory, which holds the id of the application: an id that a
    server's master shares with its workers. The mark is valid for ``seconds`` after ``renew``."""

    def __init__(self, folder: Path, application: str, grace_period: float) -> None:
        self._path = folder / DRAINED
        self._application = application.encode()
        self.seconds = GRACE_PERIODS * grace_period
        self._changes = FileChanges()

    def renew(self) -> None:
        """Make the mark, or let its time begin again."""
        # ``make`` writes on a thread, waits only briefly, and ignores an ``OSError``. Without the
        # mark, a worker that takes the member over joins the ring, and copies the data again.
        self._changes.make(self._write)

    def _write(self) -> None:
        with os.fdopen(open_private(self._path, os.O_WRONLY | os.O_TRUNC), "wb") as file:
            file.write(self._application)

    def seconds_left(self) -> float:
        """The seconds for which the mark is still valid for this application; 0 if it is not."""
        with suppress(OSError):
            if self._path.read_bytes() == self._application:
                return max(0.0, self.seconds - abs(time.time() - self._path.stat().st_mtime))
        return 0.0

    def is_stop_due(self) -> bool:
        """Whether the mark is in its first grace period."""
        return self.seconds_left() > self.seconds - self.seconds / GRACE_PERIODS

    def clear(self) -> None:
        self._changes.make(self._path.unlink)
