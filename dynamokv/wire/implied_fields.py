"""Implied fields: fields of a message that have no position of their own on the wire.

Earlier releases drop a frame with an unknown field, and a member does not know the releases of its
clients. So these fields travel inside older ones, in the form that every release understands. No
other layer knows that form.

Such a field is the last of its message, and there are two:

- ``Replicate`` and ``Fetch``, which write and read a replica, have ``purpose``. It is ``CALL`` if
  the sender relies on the answer, as for a quorum, and ``REPAIR`` for anti-entropy and read repair.
- ``Failed``, ``Refused`` and ``JoinAnswer`` have ``cause``: flags that tell code what went wrong.
  The field before it, ``detail``, is a text that tells people.

These are the fields that travel, after the message's tag::

    Replicate             id, version, budget_ms, keys, records
    Fetch                 id, version, budget_ms, keys, digests (of the sender's own records)
    Failed                id, code, needed, got, failed (a text for each failed owner), detail
    Refused, JoinAnswer   id, reason, detail

Rules:
    - ``purpose`` travels as ``budget_ms``. Two values of that mean repair, and a call is never sent
      with one of them. A member whose copy is in doubt serves repair, but must refuse calls. So it
      would wrongly answer a read whose remaining time happened to be such a value.
    - ``cause`` travels in ``detail``, as the text by which earlier releases recognise it. That text
      replaces the detail, or is a phrase that is added if it is missing. So a cause also survives a
      member of an earlier release that passes the failure on, and all texts outside this file may
      be reworded.
    - NEVER CHANGE the budgets or the texts of this file. No other code looks into an error's text.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Container
from typing import Any, Final

from dynamokv import limits
from dynamokv.wire import messages as m
from dynamokv.wire.messages import CALL, REPAIR, Cause, Failed, Fetch, Refused, Replicate
from dynamokv.wire.messages.features import NOT_UPGRADED

REPAIR_BUDGET_MS: Final = 56_332
"""The budget by which earlier releases recognise anti-entropy. The number is only a marker."""

REPAIR_BUDGETS: Final = {0: 1, REPAIR_BUDGET_MS: REPAIR_BUDGET_MS - 1}
"""The budgets that mean repair, each with the one, a millisecond off, that a call gets instead. A
repair with the budget 0 keeps that, and any other is sent with ``REPAIR_BUDGET_MS``."""

_DETAILS: Final = {
    Cause.CLOSING: "closing",
    Cause.STOPPED: "the member has stopped before it answered",
    Cause.HELD: "a transaction holds the key",
    Cause.TOO_LARGE: "in a transaction or an indexed bucket, a key's old and new value must fit "
    "into 1 MiB together, so nothing was written: keep large data under a key of its own",
    Cause.MAYBE_APPLIED: "cannot tell whether the first attempt of this write was applied, because "
    "the key has had too many writes since: read the key to find out",
    Cause.SUPERSEDED: "this recovery was superseded by another recovery call",
    Cause.INDEXED: "the bucket has stored indexes that this writer does not know, so nothing was "
    "written: upgrade this process to dynamokv 0.8 or later",
}
"""Earlier releases compare the whole detail with these."""

_PHRASES: Final = {
    Cause.TOO_OLD: "rollback_to",
    Cause.OWNERS_LOST: "if the missing members will not return, run `python -m dynamokv recover",
}
"""Earlier releases search the detail for these."""

_NO_ROOM: Final = re.compile(r"\b(memory|disk|data)\b[^;]* is full|the disk refused")
"""Matches the texts that stand for the cause ``NO_ROOM``: a full member, or a refused write."""

_AT_BOUND: Final = " is full ("
"""In a failure with the code ``OVERLOADED``, earlier releases take this text to mean that the
coordinator's store has reached its size limit. Without it, they take the coordinator for busy."""


def _pack_purpose(message: Fetch | Replicate) -> tuple[Any, ...]:
    budget_ms = message.budget_ms
    if message.purpose is not REPAIR:
        budget_ms = REPAIR_BUDGETS.get(budget_ms, budget_ms)
    elif budget_ms:
        budget_ms = REPAIR_BUDGET_MS
    # ``[:2]`` are the id and the version. ``[3:5]`` are the keys, and the records or digests.
    return (*message[:2], budget_ms, *message[3:5])


def _unpack_replicate(fields: list[Any]) -> Any:
    budget_ms = fields[3]  # after the tag, the id and the version
    return REPAIR if budget_ms in REPAIR_BUDGETS else CALL


def _unpack_fetch(fields: list[Any]) -> Any:
    """A repair never sends digests. So a ``Fetch`` with digests is a call, even if it has a budget
    of repair, which an earlier release may give to a call by chance."""
    _, _, _, budget_ms, _, digests = fields
    return REPAIR if budget_ms in REPAIR_BUDGETS and not digests else CALL


def _pack_cause(message: Failed | Refused | m.JoinAnswer) -> tuple[Any, ...]:
    detail = message.detail
    lines = getattr(message, "failed", ())
    for cause in message.cause:
        detail = _DETAILS.get(cause, detail)
        if (phrase := _PHRASES.get(cause, "")) not in detail:
            detail = f"{detail[: limits.TEXT_BYTES_MAX - len(phrase) - 2]}; {phrase}"
    # The cause ``NO_ROOM`` needs a text that ``_NO_ROOM`` matches, and with the code ``OVERLOADED``
    # also ``_AT_BOUND``. If either is missing, the detail is wrapped in a sentence that has both.
    lacks_bound = getattr(message, "code", 0) == m.FailedCode.OVERLOADED and _AT_BOUND not in detail
    if m.NO_ROOM in message.cause and (lacks_bound or m.NO_ROOM not in _cause_of(detail, *lines)):
        detail = f"the memory or disk of a member is full ({detail or 'it has refused the write'})"
        detail = detail[: limits.TEXT_BYTES_MAX]
    return (*message[:-2], detail)  # The last two fields are the detail and the cause.


def _cause_of(detail: str, *lines: str) -> Cause:
    """The causes that these texts stand for. ``lines`` say why each owner has failed."""
    found = [it for it, text in _DETAILS.items() if text == detail]
    found += [it for it, phrase in _PHRASES.items() if phrase in detail]
    if any(map(_NO_ROOM.search, (detail, *lines))):
        found.append(m.NO_ROOM)
    return Cause(sum(found))


def with_present_advice(refusal: Failed) -> str:
    """The text to show when the ring's feature level cannot be raised (``RaiseLevel``), because a
    member is too old. The detail is "<member> runs ...", followed by advice. Only the member's name
    is kept, and this release's advice is added: a member of 0.6.0 advises to install 0.6, whatever
    level is needed."""
    member, is_named, _ = refusal.detail.partition(" runs ")
    return f"{member} {NOT_UPGRADED}" if is_named else member


PACK: Final[dict[type[Any], Callable[[Any], tuple[Any, ...]]]] = {
    **dict.fromkeys((Replicate, Fetch), _pack_purpose),
    **dict.fromkeys((Refused, Failed, m.JoinAnswer), _pack_cause),
}
"""Returns the fields that travel: all but the last one, which they imply."""

UNPACK: Final[dict[type[Any], Callable[[list[Any]], Any]]] = {
    Replicate: _unpack_replicate,
    Fetch: _unpack_fetch,
    Refused: lambda fields: _cause_of(fields[-1]),
    m.JoinAnswer: lambda fields: _cause_of(fields[-1]),
    Failed: lambda fields: _cause_of(fields[-1], *fields[-2]),
}
"""Returns the implied field, given the tag and the validated fields that have arrived."""

RESERVED_VALUES: Final[dict[type[Any], dict[str, Container[int]]]] = {
    Replicate: {"budget_ms": REPAIR_BUDGETS},
    Fetch: {"budget_ms": REPAIR_BUDGETS},
}
"""By message and field, the values that carry an implied field. The generated codec skips ``PACK``
and ``UNPACK`` for a message that has none of these values, and whose implied field has its
default."""
