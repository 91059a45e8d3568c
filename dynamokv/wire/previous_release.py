"""The wire format of release 0.9.0, which runs beside this release while a ring is upgraded.

0.9.0 drops a whole frame that has an unknown message or field. This module translates between its
*old forms* and the present messages, where frames are written and read. No other layer knows an old
form, so the next release deletes this file and the lines that call it.

Rules:
    - A peer gets the old forms until it has named a higher level than that of 0.9.0 on its present
      connection. It may have been restarted with either release, or be so old that it is refused,
      and it must be able to read why.
    - An old form is recognised by its tag and its number of fields, whoever has sent it. So no text
      or budget of a present message has a meaning.
    - NEVER CHANGE the numbers or the texts of this file: 0.9.0 has the same.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from dynamokv import limits
from dynamokv.wire import codec, generated
from dynamokv.wire import messages as m
from dynamokv.wire.generated import WRITERS, Writers
from dynamokv.wire.messages import REPAIR, Cause, Failed, Fetch, Message, Refused, Replicate
from dynamokv.wire.schema import TAG_OF

LEVEL: Final = 19
"""The feature level of 0.9.0."""

CONNECTIONS_MAX: Final = 16_384
"""Incoming connections whose release is kept. A member is not told when one ends, so it forgets the
one that it has not answered for the longest time."""


# --- purposes, which 0.9.0 sends as budgets -------------------------------------------------------

_REPAIR_BUDGET_MS: Final = 56_332

_REPAIR_BUDGETS: Final = {0: 1, _REPAIR_BUDGET_MS: _REPAIR_BUDGET_MS - 1}
"""The budgets that mean repair, each with the one, a millisecond off, that a call gets instead. A
member in doubt serves repair, and would otherwise answer a call that it must refuse."""


def _purpose_as_budget(message: Fetch | Replicate) -> tuple[Any, ...]:
    budget_ms = message.budget_ms
    if message.purpose is not REPAIR:
        budget_ms = _REPAIR_BUDGETS.get(budget_ms, budget_ms)
    elif budget_ms:
        budget_ms = _REPAIR_BUDGET_MS
    return message._replace(budget_ms=budget_ms)[:-1]


def _purpose_from_budget(message: Fetch | Replicate) -> Message:
    return message._replace(purpose=REPAIR) if message.budget_ms in _REPAIR_BUDGETS else message


# --- causes, which 0.9.0 sends as sentences -------------------------------------------------------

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
"""0.9.0 compares the whole detail with these."""

_PHRASES: Final = {
    Cause.TOO_OLD: "rollback_to",
    Cause.OWNERS_LOST: "if the missing members will not return, run `python -m dynamokv recover",
}
"""0.9.0 searches the detail for these."""

_NO_ROOM: Final = re.compile(r"\b(memory|disk|data)\b[^;]* is full|the disk refused")
"""Matches the texts that stand for the cause ``NO_ROOM``: a full member, or a refused write."""

_AT_BOUND: Final = " is full ("
"""In a failure with the code ``OVERLOADED``, 0.9.0 takes this text to mean that the
coordinator's store has reached its size limit. Without it, it takes the coordinator for busy."""


def _cause_as_text(message: Failed | Refused | m.JoinAnswer) -> tuple[Any, ...]:
    detail = message.detail
    lines = getattr(message, "failed", ())
    for cause in message.cause:
        detail = _DETAILS.get(cause, detail)
        if (phrase := _PHRASES.get(cause, "")) not in detail:
            detail = f"{detail[: limits.TEXT_BYTES_MAX - len(phrase) - 2]}; {phrase}"
    # The cause ``NO_ROOM`` needs a text that ``_NO_ROOM`` matches, and with the code ``OVERLOADED``
    # also ``_AT_BOUND``. If either is missing, the detail is wrapped in a sentence that has both.
    lacks_bound = getattr(message, "code", 0) == m.FailedCode.OVERLOADED and _AT_BOUND not in detail
    if m.NO_ROOM in message.cause and (lacks_bound or not _says_no_room(detail, *lines)):
        detail = f"the memory or disk of a member is full ({detail or 'it has refused the write'})"
        detail = detail[: limits.TEXT_BYTES_MAX]
    return message._replace(detail=detail)[:-1]


def _cause_from_text(message: Failed | Refused | m.JoinAnswer) -> Message:
    detail = message.detail
    found = [it for it, text in _DETAILS.items() if text == detail]
    found += [it for it, phrase in _PHRASES.items() if phrase in detail]
    if _says_no_room(detail, *getattr(message, "failed", ())):
        found.append(m.NO_ROOM)
    return message._replace(cause=Cause(sum(found)))


def _says_no_room(*texts: str) -> bool:
    return any(map(_NO_ROOM.search, texts))


# --- reading --------------------------------------------------------------------------------------

_FROM_OLD: Final[dict[type[Any], Callable[[Any], Message]]] = {
    **dict.fromkeys((Replicate, Fetch), _purpose_from_budget),
    **dict.fromkeys((Refused, Failed, m.JoinAnswer), _cause_from_text),
}
"""Completes a message that has arrived without its last field."""


def check_all(items: list[Any]) -> list[Message]:
    """``generated.check_all``, which also takes the old forms, and returns present messages."""
    messages = generated.check_all(items)
    for at, message in enumerate(messages):
        # An item has the tag before its fields.
        if type(message) in _FROM_OLD and len(items[at]) <= len(message):
            messages[at] = _FROM_OLD[type(message)](message)
    return messages


# --- writing --------------------------------------------------------------------------------------

_TO_OLD: Final[dict[type[Any], Callable[[Any], tuple[Any, ...]]]] = {
    **dict.fromkeys((Replicate, Fetch), _purpose_as_budget),
    **dict.fromkeys((Refused, Failed, m.JoinAnswer), _cause_as_text),
    m.PutRequest: lambda put: put[:-1],  # without ``keeps_expiry``
}
"""Returns the fields of a message's old form."""


def _write_old(message: Message) -> Sequence[bytes]:
    kind = type(message)
    if kind not in _TO_OLD:
        return WRITERS[kind](message)
    return (codec.encode((TAG_OF[kind], *_TO_OLD[kind](message))),)


OLD_WRITERS: Final[Writers] = dict.fromkeys(TAG_OF, _write_old)


def writers_for(level: int) -> Writers:
    """The writers for a peer that has named this level; 0 if it has named none."""
    return WRITERS if level > LEVEL else OLD_WRITERS


def takes_greeting(level: int) -> bool:
    """Whether a member of this level lets a client or a worker name its own in ``Features``."""
    return level > LEVEL


class PeerWriters:
    """Chooses the writers for each peer of one process.

    Args:
        levels: the level that each member has named on its present connection. The core keeps it.
    """

    def __init__(self, levels: Mapping[bytes, int]) -> None:
        self._levels = levels
        self._routes: OrderedDict[bytes, None] = OrderedDict()  # those of a later release

    def on_level(self, route: bytes, level: int) -> None:
        """A process has named this level on an incoming connection."""
        if level > LEVEL:
            self._routes[route] = None
            if len(self._routes) > CONNECTIONS_MAX:
                self._routes.popitem(last=False)

    def of(self, peer: bytes) -> Writers:
        """The writers for a member, or for the process behind an incoming connection."""
        if self._levels.get(peer, 0) > LEVEL:
            return WRITERS
        if peer in self._routes:
            self._routes.move_to_end(peer)
            return WRITERS
        return OLD_WRITERS
