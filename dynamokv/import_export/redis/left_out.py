"""The keys that a copy from or to Redis leaves out.

Rules:
    - Such a key does not stop the copy, because a running server cannot be corrected like a file.
      The copy fails at its end, unless the caller accepts missing keys.
    - A key of another library is counted too, but does not make the copy fail, because the caller
      has not asked for it.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from typing import Final

from dynamokv.errors import BackupError
from dynamokv.import_export.advice import ACCEPT_MISSING

EXAMPLE_BYTES: Final = 40
"""An error shows only this much of a key, because a whole session id would let its reader log
in."""


class LeftOutKeys:
    """Counts keys by the reason for which they are not copied.

    Attributes:
        is_wanted: whether the caller has asked for a key. By default, that holds for all.
    """

    def __init__(self) -> None:
        self.is_wanted: Callable[[bytes], bool] = lambda _: True
        self._counts = Counter[str]()
        self._missing = Counter[str]()
        self._examples: dict[str, bytes] = {}

    def add(self, key: bytes, reason: str) -> None:
        """Count a key, which is missing if it ``is_wanted``."""
        if self.is_wanted(key):
            self.add_missing(key, reason)
        else:
            self.add_foreign(reason)

    def add_missing(self, key: bytes, reason: str) -> None:
        """Count a key that the caller has asked for."""
        self._counts[reason] += 1
        self._missing[reason] += 1
        self._examples.setdefault(reason, key[:EXAMPLE_BYTES])

    def add_foreign(self, reason: str) -> None:
        """Count a key that the caller has not asked for."""
        self._counts[reason] += 1

    def checked(self, copied: int, accept_missing: bool) -> dict[str, int]:
        """At the end of a copy, the number of keys left out for each reason. Raises ``BackupError``
        for missing keys."""
        if self._missing and not accept_missing:
            reasons = "; ".join(
                f"{reason}: {count:,}, such as {self._examples[reason]!r}"
                for reason, count in sorted(self._missing.items())
            )
            raise BackupError(
                f"{self._missing.total():,} keys cannot be copied ({reasons}); the other "
                f"{copied:,} were. If you can do without them, pass {ACCEPT_MISSING}"
            )
        return dict(sorted(self._counts.items()))
