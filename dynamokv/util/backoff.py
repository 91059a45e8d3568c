"""Exponential backoff. It only computes pauses, and never sleeps, so the protocol's state machines,
which do no I/O, can use it too."""


class Backoff:
    """A pause that doubles each time it is taken, from ``first`` up to ``longest``.

    Attributes:
        pause: what ``take`` returns next.
    """

    def __init__(self, first: float, longest: float) -> None:
        self.pause = self._first = first
        self._longest = longest

    def take(self) -> float:
        """The pause before the next attempt."""
        pause = self.pause
        self.pause = min(2 * pause, self._longest)
        return pause

    def reset(self) -> None:
        """Begin again at the first pause, as after a success."""
        self.pause = self._first
