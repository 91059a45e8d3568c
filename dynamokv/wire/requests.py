"""The table of requests: what each one is, and how every layer has to treat it.

Other modules derive their sets from this table with ``having``, once, at import. They keep no lists
of their own: a request missing from a list is left unanswered, or fails with the wrong error.

Rules:
    - Every message that asks for an answer has a row.
    - An error that says "not applied" must be true. A layer that gives up on a request that may
      have been carried out takes the error from ``code_without_answer``.
"""

from __future__ import annotations

from enum import Flag, auto
from typing import Any, Final

from dynamokv.merkle.messages import CompareKeys, CompareLeaves, CompareRoot, CompareRoots
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import ANY_VERSION, Action, Claim, Claimed, Outbid, Propose
from dynamokv.wire.atomic_batch import ClaimAll, ProposeAll
from dynamokv.wire.keys import is_lease_name
from dynamokv.wire.probes import Probe, ProbeFor
from dynamokv.wire.rounds import Round
from dynamokv.wire.votes import Accept, Prepare


class Trait(Flag):
    """One fact about a type of request."""

    NONE = 0

    CALL = auto()
    """An application makes it. A client forwards it, and a shared member serves it for workers."""
    WRITE = auto()
    """It can change a key. For atomic keys that depends on the action: see ``is_write``."""
    ATOMIC = auto()
    """A call for atomic keys. Its token makes it safe to send again."""
    OPEN_TO_CLIENTS = auto()
    """The key of a client is enough to send it."""
    RATE_LIMITED = auto()
    """It counts against the rate limits of the member at which it enters the ring."""
    TIMED = auto()
    """Its frame carries the send time, so that the receiver can drop it when its budget is
    spent."""
    TAKES_CREDIT = auto()
    """It holds flow-control credit of its receiver until it is answered."""
    ANSWERED_AT_CLOSE = auto()
    """Its sender waits for the answer, so it is refused if the receiver closes or is unreachable.
    Requests without this trait are repeated by a timer of their sender."""
    HANDED_OVER = auto()
    """A member refuses it from the start of its handover, while it still serves as a replica."""
    FOR_ANY_MEMBER = auto()
    """Any member can coordinate it, not only an owner of its keys."""
    FOR_FIRST_OWNER = auto()
    """It is forwarded to the first owner of its keys. Other calls rotate over the candidates."""
    HEDGED = auto()
    """If its answer is late, it is also forwarded to a second member."""
    BY_NAMES = auto()
    """Sender and receiver must agree on the owners of its ``names``."""
    BY_KEYS = auto()
    """Sender and receiver must agree on the owners of its row ``keys``."""
    NEEDS_STORED_TOPOLOGY = auto()
    """It waits until the receiver has the sender's topology on its disk."""


_CALL: Final = Trait.CALL | Trait.ANSWERED_AT_CLOSE
_DATA_CALL: Final = _CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED | Trait.TIMED
_KEY_CALL: Final = _DATA_CALL | Trait.TAKES_CREDIT | Trait.HANDED_OVER
_OWNER_WRITE: Final = _KEY_CALL | Trait.WRITE | Trait.BY_NAMES | Trait.FOR_FIRST_OWNER
_TO_REPLICA: Final = Trait.TIMED | Trait.TAKES_CREDIT | Trait.ANSWERED_AT_CLOSE | Trait.BY_KEYS
_COMPARISON: Final = Trait.NEEDS_STORED_TOPOLOGY | Trait.ANSWERED_AT_CLOSE

TRAITS: Final[dict[type[Any], Trait]] = {
    # Calls of applications.
    m.GetRequest: _KEY_CALL | Trait.BY_NAMES | Trait.HEDGED,
    m.PutRequest: _OWNER_WRITE,
    m.Touch: _KEY_CALL | Trait.WRITE | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.AtomicRequest: _OWNER_WRITE | Trait.ATOMIC,
    m.AtomicBatch: _OWNER_WRITE | Trait.ATOMIC,
    # Not handed over, because coordinators send it to replicas too. It takes no credit, because a
    # page waits for the background rate, and its member would seem to be stalled.
    m.Scan: _DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.StatusRequest: _CALL | Trait.OPEN_TO_CLIENTS | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.ManageRequest: _CALL | Trait.FOR_ANY_MEMBER,
    # From a coordinator to the replicas.
    m.Fetch: _TO_REPLICA,
    m.Replicate: _TO_REPLICA | Trait.WRITE,
    m.Hint: _TO_REPLICA | Trait.WRITE,
    Claim: _TO_REPLICA,
    ClaimAll: _TO_REPLICA,
    Propose: _TO_REPLICA | Trait.WRITE,
    ProposeAll: _TO_REPLICA | Trait.WRITE,
    # Anti-entropy, and the collection of tombstones.
    CompareRoots: Trait.NEEDS_STORED_TOPOLOGY,
    CompareRoot: _COMPARISON,
    CompareLeaves: _COMPARISON,
    CompareKeys: _COMPARISON,
    Round: Trait.NONE,
    # Membership, and the failure detector.
    m.TopologyRequest: Trait.OPEN_TO_CLIENTS,
    m.Identify: Trait.NONE,
    m.JoinRequest: Trait.NONE,
    m.ChangeRequest: Trait.NONE,
    m.RecoverRequest: Trait.NONE,
    Prepare: Trait.NEEDS_STORED_TOPOLOGY,
    Accept: Trait.NEEDS_STORED_TOPOLOGY,
    Probe: Trait.NONE,
    ProbeFor: Trait.NONE,
}

CALL_ANSWERS: Final = frozenset(
    {m.PutDone, m.GetDone, m.Scanned, m.AtomicDone, m.AtomicBatchDone, m.StatusReply, m.Failed}
)
"""What a coordinator returns to the sender of a call."""

REPLICA_ANSWERS: Final = frozenset({m.Replicated, m.Siblings, m.Fetched, m.Same, Claimed, Outbid})
"""What a replica returns to a coordinator."""

HEAVY_ANSWERS: Final = frozenset(
    {m.Fetched, m.GetDone, m.StatusReply, m.AtomicDone, m.AtomicBatchDone, Claimed}
)
"""Answers whose size counts against the memory limit of admission control."""


def having(trait: Trait) -> frozenset[type[Any]]:
    """The types of requests that have this trait."""
    return frozenset(kind for kind, traits in TRAITS.items() if trait in traits)


_WRITES: Final = having(Trait.WRITE)


def is_write(request: Any) -> bool:
    """Whether this request can change a key. A batch can if any of its calls can."""
    if type(request) is m.AtomicRequest:
        return request.action != Action.READ
    if type(request) is m.AtomicBatch:
        return any(call[0] != Action.READ for call in request.calls)
    return type(request) in _WRITES


def is_repeated_write(request: Any) -> bool:
    """Whether this request says that an earlier attempt of it may have changed its key."""
    return type(request) is m.AtomicRequest and request.again and is_write(request)


def code_without_answer(*requests: Any) -> m.FailedCode:
    """The error for requests that may have been carried out, and whose answers did not come."""
    return m.FailedCode.INDETERMINATE if any(map(is_write, requests)) else m.FailedCode.READ_FAILED


def code_if_applied(request: Any, code: int) -> m.FailedCode:
    """The error to report instead of ``code``, if an earlier attempt of this write may have been
    applied. Only a call for atomic keys can be repeated then."""
    if Trait.ATOMIC in TRAITS[type(request)]:
        return m.FailedCode(code).if_uncertain
    return m.FailedCode.INDETERMINATE


def is_of_lease_holder(request: m.AtomicRequest) -> bool:
    """Whether this request renews or releases a lock or an election. Only the holder knows the
    version that it expects; an attempt to acquire expects 0."""
    return (
        request.action == Action.WRITE
        and request.expected not in (0, ANY_VERSION)
        and is_lease_name(request.names[0])
    )
