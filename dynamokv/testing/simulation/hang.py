"""A disk that hangs: its jobs neither finish nor fail, as on a frozen file system."""

from __future__ import annotations

from dynamokv.testing.simulation.schedule import Action


class Hang:
    """Keeps a disk's jobs from finishing between the calls ``begin`` and ``end``. Hangs may
    overlap."""

    def __init__(self) -> None:
        self._depth = 0
        self._waiting: list[Action] = []

    @property
    def is_on(self) -> bool:
        """Whether the disk hangs."""
        return self._depth > 0

    def begin(self) -> None:
        """Let no further job finish."""
        self._depth += 1

    def end(self) -> None:
        """Undo one ``begin``. After the last one, the waiting jobs finish in their order."""
        self._depth -= 1
        waiting = self._waiting
        self._waiting = []
        for action in waiting:
            self.finish(action)

    def finish(self, action: Action) -> None:
        """Run ``action``, which completes a job, as soon as the disk does not hang."""
        if self._depth:
            self._waiting.append(action)
        else:
            action()
