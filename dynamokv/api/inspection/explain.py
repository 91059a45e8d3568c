"""``kv.explain(key)``: what each owner holds of a key, and whether a get would be local.

All members are asked, because any member may have *hints*: writes that it keeps for an owner that
was down. Each answer has:

- ``epoch``: the version of the ring record that the member knows;
- the key's ``partition`` and ``owners``;
- the member's own ``copy`` of the key, and a ``digest`` of that copy;
- the member's ``hints``.

If a copy counts in no quorum, its ``warning`` says why. Its ``read`` says whether that member reads
the key locally, and why.
"""

from __future__ import annotations

from typing import Any

from dynamokv.api.inspection.questions import ANSWER_MS, Inquiry, key_fields
from dynamokv.api.plumbing.calls import Call, Copies, Key
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.protocol.client import ClientNode
from dynamokv.protocol.extensions.leases.replies import overlaps_local_quorum
from dynamokv.records.keys import is_atomic_name
from dynamokv.runtime.reports.local_reads import borrowed_read_of
from dynamokv.types import Consistency, replicas_needed
from dynamokv.util.durations import Duration
from dynamokv.wire.messages.inspection import InspectTopic


def explain(store: BaseStore, key: Key, timeout: Duration | None) -> Call[dict[str, Any]]:
    """The result of ``explain`` on a handle or a bucket."""
    scope = store._scope
    name = scope.name(key)
    budget_ms = min(scope.budget_ms, ANSWER_MS) if timeout is None else scope.budget_of(timeout)
    inquiry = Inquiry(store._session.running().state, budget_ms, patience=budget_ms / 1000)
    answers = yield from inquiry.ask_all(InspectTopic.KEY, name)
    if not answers:
        raise inquiry.error()
    newest = max(answers.values(), key=lambda it: it["epoch"])
    owners = newest["owners"]
    digests = [answers[it]["digest"] for it in owners if it in answers]
    # The versions that stand for a transaction's lock on the key. Each names as its ``primary`` the
    # key that records whether that transaction has committed.
    held = [
        version
        for owner in owners
        if owner in answers
        for version in answers[owner]["copy"]["versions"]
        if version["state"] == "held"
    ]
    # None if the owners that have answered agree, but some have not answered.
    agree = False if len(set(digests)) > 1 else True if len(digests) == len(owners) else None
    for version in held:
        version["primary"] = key_fields(version["primary"])
    return {
        **key_fields(name),
        "partition": newest["partition"],
        "owners": [
            {"node_id": it.hex(), "address": inquiry.address_of(it)}
            | (answers[it]["copy"] if it in answers else _unknown_copy())
            for it in owners
        ],
        "agree": agree,
        "held_by": max(held, key=lambda it: it["written"])["primary"] if held else None,
        "hints": [
            {"at": inquiry.address_of(member), "for": inquiry.address_of(target), "since": since}
            for member, answer in answers.items()
            for target, since in answer["hints"].items()
        ],
        "read": _read_here(store, name, owners, answers),
        "unanswered": inquiry.unanswered(),
    }


def _unknown_copy() -> dict[str, Any]:
    return {"state": "unknown", "vector_clock": {}, "versions": [], "warning": "", "read": None}


def _read_here(
    store: BaseStore, name: bytes, owners: list[bytes], answers: dict[bytes, Any]
) -> dict[str, Any]:
    """Whether a ``get`` of this store would send no message to another host, and why."""
    scope = store._scope
    process = store._session.running()
    level = Consistency.QUORUM if is_atomic_name(name) else scope.level
    # Whether the ring's regions make this level differ from ``QUORUM``.
    is_regional = level in process.state.ring.regional
    # Only a bucket with ``max_stale`` has this attribute. Such a bucket first looks into the
    # process's cache, ``Copies``. After a miss it asks at least a majority, whatever its own
    # consistency level is.
    if max_stale := getattr(store, "_max_stale", None):
        copies = store._session.parts().get(Copies)
        if copies is not None and not is_regional and copies.has(name, max_stale):
            return {"local": True, "why": "this process has a copy within max_stale"}
        level = level if level == Consistency.ALL else Consistency.QUORUM
    if is_regional:
        return {"local": False, "why": "with several regions, this level reads under no lease"}
    # A worker, a process that shares the member of its host, reads at that member.
    member = getattr(process.core, "member", process.state.node_id)
    needed = replicas_needed(level, len(owners))
    copy = answers[member]["copy"] if member in answers else None
    if needed == 1 and member in owners and copy and not copy["warning"]:
        return {"local": True, "why": "this member owns the key, and one copy is enough"}
    if level == Consistency.ALL or needed > len(owners) // 2 + 1:
        return {"local": False, "why": "the consistency level needs more than a majority"}
    if overlaps_local_quorum(process.state, level, process.state.ring.locate(name)[1]):
        return {"local": False, "why": "the consistency level has to see writes at LOCAL_QUORUM"}
    if isinstance(process.core, ClientNode):
        # A client owns no key. It reads locally only from a copy that it has borrowed.
        return borrowed_read_of(process.core.borrower, name, "this client")
    return dict(copy["read"]) if copy else {"local": False, "why": "this member has not answered"}
