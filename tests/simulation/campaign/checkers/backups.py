"""Whether a backup equals the history at one point between its start and its end.

Each key is a list, to which each attempt appends its own number (``serializability.py``). So a
backup names the writes that it has.

Rules:
    - The history is cut at a point, as by a power cut, and the backup is taken for its final state.
      That must be strictly serializable. An attempt under way at the point may be wholly in or
      wholly out, however it ended later.
    - The point is the earliest at which the backup and all its writes had begun. A later one would
      only demand more.
    - A key that is deleted has one insert before, which was acknowledged. So a missing key is
      either not yet inserted, or has its delete.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from math import inf

from tests.simulation.campaign.checkers.serializability import Attempt, why_not_serializable


@dataclass
class Write(Attempt):
    """An attempt, whose number is its position in the history.

    Attributes:
        aborted_ns: since when its caller knows that it has no effect.
        deletes: one of the keys to which it ``appends``, and which then has no value.
    """

    aborted_ns: float = inf
    deletes: str = ""


def why_no_instant(
    history: Sequence[Write], backup: Mapping[str, list[int]], begin_ns: int, end_ns: int
) -> str:
    """What is wrong with the lists of a backup, or "" if nothing is."""
    lists = dict(backup)
    while True:
        shown = {*chain(*lists.values())}
        point_ns = max([begin_ns, *(it.begin_ns for it in history if it.number in shown)])
        past = shown | {it.number for it in history if it.end_ns < point_ns}
        deleted = {
            it.deletes: [*it.reads[it.deletes], it.number]
            for it in history
            if it.deletes and it.deletes not in lists and _is_needed(it, past)
        }
        if not deleted:
            break
        lists |= deleted
    if point_ns > end_ns:
        return f"it has a write that began at {point_ns} ns, after its end"
    cut = [
        replace(
            it,
            end_ns=it.end_ns if it.end_ns < point_ns else inf,
            is_aborted=it.aborted_ns < point_ns,
        )
        for it in history
        if it.number in past
    ]
    final = {key: [] for it in cut for key in it.reads} | lists
    anomaly = why_not_serializable(cut, final)
    return anomaly and f"at {point_ns} ns, {anomaly}"


def _is_needed(delete: Write, past: set[int]) -> bool:
    """Whether this delete explains that its key is missing. A transaction shows in other keys."""
    is_plain = len(delete.appends) == 1
    return delete.number in past or (is_plain and past.issuperset(delete.reads[delete.deletes]))
