"""Messages of a member that stops in order (``protocol/membership/hand_over.py``). They are sent
only to members with ``Feature.HAND_OVER``."""

from __future__ import annotations

from dynamokv.classes import NamedTuple


class StopNotice(NamedTuple):
    """The sender is about to stop. ``for_good``: it will not return with its disk. ``is_urgent``:
    there is no time to keep the number of copies."""

    for_good: bool
    is_urgent: bool


class CopyProgress(NamedTuple):
    """The answer of a member that takes partitions over. ``steps`` grows while its copies do."""

    steps: int
