"""The wire format of release 0.9.0, which runs beside this release while a ring is upgraded.

0.9.0 drops a whole frame that has an unknown message or field. This module translates between its
*old forms* and the present messages, where frames are written and read. No other layer knows an old
form, so the next release deletes this file and the lines that call it.

A *feature level* is a release's protocol version. A *writer* encodes one type of message, and a
*check* validates a decoded CBOR list, and makes a message of it. The sections below translate the
differences, and the tables after them say to which messages each applies.

Rules:
    - A peer gets the old forms until it has named a higher feature level than that of 0.9.0 on its
      present connection. Earlier connections prove nothing, because the peer may have been
      restarted with either release. It may even run a release that is too old to be admitted, and
      must then be able to read the refusal.
    - An old form is recognised by a retired tag or action, or by its number of fields, whoever has
      sent it. In the old forms, some texts and time budgets have a hidden meaning. In a message of
      the present form, they have none.
    - NEVER CHANGE the numbers or the texts of this file: 0.9.0 has the same.
"""

from __future__ import annotations

import re
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from dynamokv import limits
from dynamokv.types import NODE_ID_BYTES
from dynamokv.wire import codec
from dynamokv.wire import messages as m
from dynamokv.wire.generated import CHECKS, WRITERS, Writers
from dynamokv.wire.messages import REPAIR, Cause, Failed, Fetch, Message, Refused, Replicate
from dynamokv.wire.messages.ranges import RangeListed
from dynamokv.wire.messages.read_leases import LeaseRequest, PartialLeaseRequest, WritesSettled
from dynamokv.wire.messages.regions import relay_of
from dynamokv.wire.messages.uses import Reads
from dynamokv.wire.schema import TAG_OF

LEVEL: Final = 19
"""The feature level of 0.9.0."""

CONNECTIONS_MAX: Final = 16_384
"""The most incoming connections for which a member remembers that the peer runs a later release
than 0.9.0. A member is not told when a connection ends. So at this limit, it forgets the connection
on which it has not answered for the longest time."""


# --- purposes, which 0.9.0 sends as budgets -------------------------------------------------------

_REPAIR_BUDGET_MS: Final = 56_332

_REPAIR_BUDGETS: Final = {0: 1, _REPAIR_BUDGET_MS: _REPAIR_BUDGET_MS - 1}
"""The keys of this table are the time budgets by which 0.9.0 marks a request as repair. If an
ordinary call happens to have such a budget, it is sent with the table's value, which differs by a
millisecond. Otherwise a member that may have lost writes, and so serves only repair, would answer a
call that it must refuse."""


def _purpose_as_budget(message: Fetch | Replicate) -> tuple[Any, ...]:
    budget_ms = message.budget_ms
    if message.purpose is not REPAIR:
        budget_ms = _REPAIR_BUDGETS.get(budget_ms, budget_ms)
    elif budget_ms:
        budget_ms = _REPAIR_BUDGET_MS
    return message._replace(budget_ms=budget_ms)[:-1]  # without ``purpose``


def _purpose_from_budget(message: Fetch | Replicate) -> Message:
    return message._replace(purpose=REPAIR) if message.budget_ms in _REPAIR_BUDGETS else message


# --- causes and values, which 0.9.0 sends as texts ------------------------------------------------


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
"""0.9.0 recognises each of these causes by a ``detail`` that equals its text exactly."""

_PHRASES: Final = {
    Cause.TOO_OLD: "rollback_to",
    Cause.OWNERS_LOST: "if the missing members will not return, run `python -m dynamokv recover",
}
"""0.9.0 recognises each of these causes by a ``detail`` that contains its phrase."""

_NO_ROOM: Final = re.compile(r"\b(memory|disk|data)\b[^;]* is full|the disk refused")
"""Matches the texts that stand for the cause ``NO_ROOM``: a full member, or a refused write."""

_AT_BOUND: Final = " is full ("
"""In a failure with the code ``OVERLOADED``, 0.9.0 takes this text to mean that the
coordinator's store has reached its size limit. Without this text, 0.9.0 takes the coordinator to be
busy."""


_SECONDS: Final = re.compile(r"[0-9]{1,12}\.[0-9]{6}")
"""In 0.9.0, the ``detail`` of a failure with the code ``RATE_LIMITED`` is the number of seconds to
wait, in this format."""

_WITH_ADDRESS: Final = (m.JoinReason.ASK, m.JoinReason.ELECTED)
"""In 0.9.0, a ``JoinAnswer`` with one of these reasons has an address as its ``detail``."""


def _cause_as_text(message: Failed | Refused | m.JoinAnswer) -> tuple[Any, ...]:
    detail = message.detail
    member_reasons = getattr(message, "failed", ())  # a text for each member that has failed
    for cause in message.cause:
        detail = _DETAILS.get(cause, detail)
        if (phrase := _PHRASES.get(cause, "")) not in detail:
            detail = f"{detail[: limits.TEXT_BYTES_MAX - len(phrase) - 2]}; {phrase}"
    # The cause ``NO_ROOM`` needs a text that ``_NO_ROOM`` matches, and with the code ``OVERLOADED``
    # also ``_AT_BOUND``. If either is missing, the detail is wrapped in a sentence that has both.
    lacks_bound = getattr(message, "code", 0) == m.FailedCode.OVERLOADED and _AT_BOUND not in detail
    if m.NO_ROOM in message.cause and (lacks_bound or not _says_no_room(detail, *member_reasons)):
        detail = f"the memory or disk of a member is full ({detail or 'it has refused the write'})"
        detail = detail[: limits.TEXT_BYTES_MAX]
    return (*message[: message._fields.index("detail")], detail)


def _cause_from_text[WithCause: (Failed, Refused, m.JoinAnswer)](message: WithCause) -> WithCause:
    detail = message.detail
    found = [it for it, text in _DETAILS.items() if text == detail]
    found += [it for it, phrase in _PHRASES.items() if phrase in detail]
    if _says_no_room(detail, *getattr(message, "failed", ())):
        found.append(m.NO_ROOM)
    return message._replace(cause=Cause(sum(found)))


def _says_no_room(*texts: str) -> bool:
    return any(map(_NO_ROOM.search, texts))


def _old_failure(failed: Failed) -> tuple[Any, ...]:
    if failed.code == m.FailedCode.RATE_LIMITED:
        failed = failed._replace(detail=f"{failed.retry_after_seconds:.6f}", cause=m.NO_CAUSE)
    return _cause_as_text(failed)


def _present_failure(failed: Failed) -> Message:
    if failed.code == m.FailedCode.RATE_LIMITED and _SECONDS.fullmatch(failed.detail):
        return failed._replace(retry_after_us=int(failed.detail.replace(".", "")))
    return _cause_from_text(failed)


def _old_join_answer(answer: m.JoinAnswer) -> tuple[Any, ...]:
    if answer.reason in _WITH_ADDRESS:
        return answer.id, answer.reason, answer.address
    return _cause_as_text(answer)


def _present_join_answer(answer: m.JoinAnswer) -> Message:
    if answer.reason in _WITH_ADDRESS:
        return answer._replace(address=answer.detail)
    return _cause_from_text(answer)


# --- sloppy reads, which 0.9.0 marks by a member that does not exist ------------------------------

_FALLBACKS_FOLLOW: Final = bytes(NODE_ID_BYTES)
"""A fake node id, by which 0.9.0 marks a read as sloppy in ``GetDone.replicas``. It is the first
item of that list if no owner has answered."""


def _old_read(done: m.GetDone) -> tuple[Any, ...]:
    if done.sloppy:
        at = int(done.has_owner)
        done = done._replace(replicas=[*done.replicas[:at], _FALLBACKS_FOLLOW, *done.replicas[at:]])
    return done[:-2]  # without ``sloppy`` and ``has_owner``


def _present_read(done: m.GetDone) -> Message:
    if _FALLBACKS_FOLLOW not in done.replicas:
        return done
    members = [it for it in done.replicas if it != _FALLBACKS_FOLLOW]
    has_owner = done.replicas[0] != _FALLBACKS_FOLLOW
    return done._replace(replicas=members, sloppy=True, has_owner=has_owner)


# --- motives, which 0.9.0 sends as further states of a member -------------------------------------

# A ``ChangeRequest`` asks to change a member's state, and its ``Motive`` says why or on which
# condition. 0.9.0 has no such field, so each motive is sent as a state with a number of its own.
_UP, _LEAVING = 0, 1

_STATES: Final = {m.Motive.IF_SPARE: 100, m.Motive.STAY: 101, m.Motive.AGAIN: 102}

_LEAVING_SINCE: Final = 1000
"""In 0.9.0, a ``ChangeRequest`` with the state 1000 + E asks for a leave whose call began in the
epoch E."""


def _old_change(change: m.ChangeRequest) -> tuple[Any, ...]:
    state = _LEAVING_SINCE + change.since if change.since else change.state
    return change.id, change.node_id, _STATES.get(change.motive, state)


def _present_change(change: m.ChangeRequest) -> Message:
    if change.state >= _LEAVING_SINCE:
        return change._replace(state=_LEAVING, since=change.state - _LEAVING_SINCE)
    for motive, state in _STATES.items():
        if change.state == state:
            return change._replace(
                state=_UP if motive is m.Motive.STAY else _LEAVING, motive=motive
            )
    return change


# --- old forms that are received but never sent, because 0.9.0 understands the present ones -------

_JOIN_WITHOUT_REGION, _USES = 15, 95
"""The retired tags of two messages of 0.9.0: a ``JoinRequest`` without a region, and a ``Reads``
that has only ages."""

_PLAN_WITHOUT_OPTIONS, _PLAN_IN_REGION = 4, 11
"""Retired actions of a ``ManageRequest``. With ``_PLAN_IN_REGION``, the last item of the field
``members`` is the name of a region."""


def _check_uses(item: list[Any]) -> Message:
    """Convert the old form of ``Reads``, which has only the time since each key's last read. The
    number of reads is unknown, so one read is assumed for each key."""
    # The two empty lists stand for the missing fields ``counts`` and ``spans_ms``.
    reads: Reads = CHECKS[TAG_OF[Reads]]([*item, [], []])
    return reads._replace(counts=[1] * len(reads.ages_ms), spans_ms=[0] * len(reads.ages_ms))


def _check_management(item: list[Any]) -> Message:
    request: m.ManageRequest = CHECKS[TAG_OF[m.ManageRequest]](item)
    names, options = request.members, m.PlanOptions()
    if request.action == _PLAN_IN_REGION and names:
        names, options = names[:-1], m.PlanOptions(region=names[-1])
    elif request.action != _PLAN_WITHOUT_OPTIONS:
        return request
    return request._replace(action=m.Management.PLAN, members=[*names, *options.words()])


# --- the tables -----------------------------------------------------------------------------------

_SHORTER: Final[
    dict[type[Any], tuple[Callable[[Any], Sequence[Any]], Callable[[Any], Message]]]
] = {
    Replicate: (_purpose_as_budget, _purpose_from_budget),
    Fetch: (_purpose_as_budget, _purpose_from_budget),
    Refused: (_cause_as_text, _cause_from_text),
    Failed: (_old_failure, _present_failure),
    m.JoinAnswer: (_old_join_answer, _present_join_answer),
    m.PutRequest: (lambda put: put[:-1], lambda put: put),  # without ``keeps_expiry``
    m.ListRange: (lambda ask: ask[:-1], lambda ask: ask),  # without ``with_records``
    RangeListed: (lambda page: page[:-1], lambda page: page),  # without ``records``
    m.GetDone: (_old_read, _present_read),
    m.ChangeRequest: (_old_change, _present_change),
}
"""The messages whose old form lacks their last fields. Each has two functions. The first turns a
present message into the fields of the old form. The second takes a message that has arrived in the
old form, with defaults in the missing fields, and fills in their real values."""

_LONGER: Final[dict[type[Any], tuple[int, Any]]] = {
    LeaseRequest: (3, 0),
    PartialLeaseRequest: (3, 0),
    WritesSettled: (1, 0),
    m.AtomicBatch: (5, []),
}
"""The messages whose old form has an extra field that nobody uses. Each entry has the position of
that field, and the value that is always sent in it."""


def _check_shorter(kind: type[Any], item: list[Any]) -> Message:
    message: Message = CHECKS[item[0]](item)
    _, complete = _SHORTER[kind]
    return message if len(item) == 1 + len(message) else complete(message)  # 1 is for the tag


def _check_longer(kind: type[Any], item: list[Any]) -> Message:
    tag, *fields = item
    if len(fields) == len(kind._fields) + 1:
        at, _ = _LONGER[kind]
        del fields[at]
    message: Message = CHECKS[tag]([tag, *fields])
    return message


OLD_CHECKS: Final[dict[int, Callable[[list[Any]], Message]]] = {
    **{TAG_OF[kind]: partial(_check_shorter, kind) for kind in _SHORTER},
    **{TAG_OF[kind]: partial(_check_longer, kind) for kind in _LONGER},
    TAG_OF[m.ManageRequest]: _check_management,
    _JOIN_WITHOUT_REGION: lambda item: CHECKS[TAG_OF[m.JoinRequest]](item),
    _USES: _check_uses,
}
"""By tag, a check that takes either form, and returns the present message."""


def _write_old(message: Message) -> Sequence[bytes]:
    kind = type(message)
    if kind in _SHORTER:
        fields_of, _ = _SHORTER[kind]
        fields = fields_of(message)
    elif kind in _LONGER:
        at, unused = _LONGER[kind]
        fields = (*message[:at], unused, *message[at:])
    else:
        parts: Sequence[bytes] = WRITERS[kind](message)
        return parts
    return (codec.encode((TAG_OF[kind], *fields)),)


def _write_old_replicate(sender: bytes, write: Replicate) -> Sequence[bytes]:
    """Only a ``Relay`` can tell 0.9.0 that a write is regional. So such a write is sent as a relay
    that names no further owners."""
    is_regional = write.purpose is m.Purpose.REGIONAL
    return _write_old(relay_of(write, sender, onward=[]) if is_regional else write)


OLD_WRITERS: Final[Writers] = dict.fromkeys(TAG_OF, _write_old)


# --- who gets which form --------------------------------------------------------------------------


def writers_for(level: int) -> Writers:
    """The writers for a peer that has named this level; 0 if it has named none."""
    return WRITERS if level > LEVEL else OLD_WRITERS


def takes_greeting(level: int) -> bool:
    """Whether a member of this feature level accepts a ``Features`` message from a client or a
    worker, by which the sender names its own level."""
    return level > LEVEL


class PeerWriters:
    """Chooses the writers for each peer of one process.

    Args:
        levels: the level that each member has named on its present connection. The core keeps it.
        node_id: the node id of this process.
    """

    def __init__(self, levels: Mapping[bytes, int], node_id: bytes) -> None:
        self._old: Writers = {**OLD_WRITERS, Replicate: partial(_write_old_replicate, node_id)}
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
        return self._old
