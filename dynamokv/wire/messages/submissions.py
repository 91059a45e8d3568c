"""The messages of a write in one round trip (``protocol/fast_path/``).

An owner *submits* an atomic write to the key's coordinator, the Paxos proposer. All owners then
answer the submitter, and not the coordinator, which saves one hop.

Each message here stands for one of ``atomic.py``: its receiver converts it (``request_of``,
``accept_of``), and serves the result.

``@message`` takes the number that identifies a message on the wire, and flags that say how nodes
treat it (``Trait``). A ``Parallel`` list is as long as the last list before it that is not one.
"""

from __future__ import annotations

from typing import Annotated, Any, Final

from dynamokv.util.classes import NamedTuple
from dynamokv.wire.declaration import Bounds, Parallel, Trait, message
from dynamokv.wire.fields import NOT_EMPTY, Duration, MemberId
from dynamokv.wire.messages import atomic
from dynamokv.wire.messages.atomic import AtomicBatch, AtomicBatchDone, AtomicDone, AtomicRequest

_TO_COORDINATOR: Final = Trait.TAKES_CREDIT | Trait.ANSWERED_AT_CLOSE | Trait.HANDED_OVER


@message(135, _TO_COORDINATOR | Trait.TIMED | Trait.BY_NAMES)
class Submit(NamedTuple):
    """From an owner to the coordinator: an ``AtomicRequest``, or an ``AtomicBatch`` of several
    calls. ``calls`` has the encoded call for each name. The submitter gets either the usual answer
    to such a request, or a ``SubmittedAccept`` from the coordinator and a ``Replicated`` from each
    other owner."""

    id: int
    version: int
    budget_ms: Duration
    names: Annotated[list[atomic.AtomicName], NOT_EMPTY]
    calls: Parallel[list[Annotated[bytes, Bounds(test=atomic.is_call)]]]


@message(136, Trait.TIMED | Trait.BY_KEYS)
class SubmittedAccept(NamedTuple):
    """From the coordinator to the other owners: the ``Accept`` or ``AcceptAll`` for a ``Submit``
    with this id. Each owner sends its answer to ``caller``, the sender of that ``Submit``.

    ``ballots``, ``keys`` and ``records`` are the proposal. ``outcomes`` has the encoded result of
    each call, but leaves out a value that the caller already knows because it has written that
    value (see ``brief``)."""

    id: int
    version: int
    budget_ms: Duration
    caller: MemberId
    ballots: atomic.Ballots
    keys: Parallel[atomic.AtomicRows]
    records: Parallel[list[bytes]]
    outcomes: Annotated[list[Annotated[bytes, Bounds(least=1, test=atomic.is_outcome)]], NOT_EMPTY]


def submit_of(id: int, version: int, request: Any) -> Submit:
    """The ``Submit`` for an ``AtomicRequest`` or an ``AtomicBatch``."""
    calls = [atomic.encode_call(request)] if type(request) is AtomicRequest else request.calls
    return Submit(id, version, request.budget_ms, request.names, calls)


def request_of(submit: Submit) -> AtomicRequest | AtomicBatch:
    id, version, budget_ms, names, calls = submit
    if len(names) > 1:
        return AtomicBatch(id, version, budget_ms, names, calls)
    return atomic.decode_call(names[0], calls[0], id, version, budget_ms)


def accept_of(proposal: SubmittedAccept) -> atomic.Accept | atomic.AcceptAll:
    id, version, budget_ms, _, ballots, keys, records, _ = proposal
    if len(keys) > 1:
        return atomic.AcceptAll(id, version, budget_ms, ballots, keys, records)
    return atomic.Accept(id, version, budget_ms, ballots[0], keys, records)


def brief(call: AtomicRequest, outcome: tuple[bool, int, bytes, int]) -> bytes:
    """Encode the outcome of a call for a ``SubmittedAccept``. If the call has written its own
    content, that content is left out, because the caller has it already."""
    applied, version, content, expires_ms = outcome
    is_known = applied and call.action == atomic.WRITE and content == call.content
    return atomic.encode_outcome(applied, version, b"" if is_known else content, expires_ms)


def _whole(call: AtomicRequest, outcome: bytes) -> bytes:
    """The reverse of ``brief``. An outcome begins with ``applied``."""
    has_no_content = len(outcome) == atomic.OUTCOME_BYTES
    is_applied = outcome[0]
    is_brief = has_no_content and is_applied and call.action == atomic.WRITE
    return outcome + call.content if is_brief else outcome


def answer_to(id: int, request: Any, proposal: SubmittedAccept) -> AtomicDone | AtomicBatchDone:
    """What the coordinator would have answered to a request."""
    if type(request) is AtomicRequest:
        return atomic.decode_outcome(id, _whole(request, *proposal.outcomes))
    return AtomicBatchDone(id, [*map(_whole, atomic.calls_of(request), proposal.outcomes)])
