"""A look into a member's table of background requests."""

from dynamokv.protocol.node_state import NodeState


def awaited(state: NodeState) -> set[int]:
    """The ids of the requests that await an answer."""
    return {id for id, _ in state.calls.open}
