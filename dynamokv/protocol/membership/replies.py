"""The join request, and the replies to join requests, management calls and ``Identify``."""

from __future__ import annotations

from typing import Any, Final

from dynamokv import limits
from dynamokv.protocol.effects import Effect, Origin, Report, Send, answer
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record import MemberState, RingMember
from dynamokv.types import NodeId
from dynamokv.wire import codec
from dynamokv.wire.messages import (
    Failed,
    FailedCode,
    Identified,
    Identify,
    JoinAnswer,
    JoinReason,
    JoinRequest,
    StatusReply,
    WrongCluster,
)

_AROUND: Final = " \t\r\n\"'"


def join_request(state: NodeState) -> JoinRequest:
    """The request for a place, or, from a member, for a correction of its entry."""
    settings = state.settings
    return JoinRequest(
        0,
        settings.cluster,
        state.node_id,
        settings.address,
        settings.zone,
        settings.weight,
        settings.partitions,
        settings.n,
        settings.durable,
        settings.replace,
    )


def no(origin: Origin, reason: JoinReason, detail: str) -> list[Effect]:
    """Refuse a place; ``reason`` says whether to ask again."""
    return [answer(origin, JoinAnswer(origin.id, reason, detail[: limits.TEXT_BYTES_MAX]))]


def same_name(ours: object, theirs: object) -> bool:
    """Whether two settings agree, apart from quotes and line ends around the cluster's name.

    Earlier versions kept those when they read the name from a file, and a ring keeps the name that
    it was founded with.
    """
    if isinstance(ours, str) and isinstance(theirs, str):
        return ours.strip(_AROUND) == theirs.strip(_AROUND)
    return ours == theirs


def alive(member: RingMember) -> str:
    """Why a second process with the identity of a live member is refused."""
    return (
        f"member {member.node_id.hex()[:8]} is alive at {member.address}: this data directory is "
        "a copy of that member's, and one identity cannot run twice; start with an empty data "
        "directory"
    )


def taken(holder: RingMember) -> str:
    """Why the address of a live member is refused to a process with another identity."""
    return (
        f"address {holder.address} belongs to member {holder.node_id.hex()[:8]}: start that "
        "member with its data directory, or choose another address"
    )


def member_of(request: JoinRequest, state: MemberState = MemberState.UP) -> RingMember:
    """The sender of a join request, as an entry of the record."""
    node_id = NodeId(request.node_id)
    return RingMember(
        node_id, request.address, request.zone, request.weight, state, request.durable
    )


def disagreement(partitions: int, n: int, cluster: str, request: JoinRequest) -> str:
    """The settings that differ between a joining process and the ring; empty if they agree."""
    try:
        member_of(request)
    except ValueError as error:
        return str(error)
    differences = [
        f"{name} is {ours!r} in the ring and {theirs!r} in the joining process"
        for name, ours, theirs in (
            ("cluster", cluster, request.cluster),
            ("partitions", partitions, request.partitions),
            ("n", n, request.n),
        )
        if not same_name(ours, theirs)
    ]
    return "; ".join(differences)


def done(origin: Origin, result: dict[str, Any]) -> Effect:
    """The answer to a call that has succeeded."""
    return answer(origin, StatusReply(origin.id, codec.encode(result)))


def refused(origin: Origin, text: str) -> list[Effect]:
    """The answer to a call that cannot succeed."""
    failed = Failed.because(origin.id, FailedCode.USAGE, text[: limits.TEXT_BYTES_MAX])
    return [answer(origin, failed)]


def identify(state: NodeState, peer: bytes, message: Identify) -> list[Effect]:
    """Tell a peer who answers at this address."""
    return [Send(peer, Identified(message.id, state.node_id, state.epoch))]


def report_other_ring(state: NodeState, peer: bytes, message: WrongCluster) -> list[Effect]:
    """Count and log that another ring answers at a peer's address."""
    state.counters["wrong_cluster"] += 1
    text = f"the address of member {peer.hex()} now belongs to another ring, {message.cluster!r}"
    return [Report("ring", "ERROR", text)]
