"""What a process knows of the other members at this moment: who is up, slow or stopping.

Unlike the topology, the agreed record of members and owners, this is a local opinion. It decides
whom a request asks, but never how many answers it needs. This class only holds the sets: the
failure detector and the handlers of connections and messages keep them up to date.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from dynamokv import limits
from dynamokv.types import NodeId


class Peers:
    """The members, by their condition. A member counts itself as linked and up.

    Attributes:
        linked: those with a working connection.
        connecting: those to which a client has begun to connect, each with the time until which the
            client waits for the connection.
        link_has_failed: asks the transport whether a link is neither up nor being connected.
        up: linked members that the failure detector trusts. Requests are sent to these.
        slow: members of ``up`` that are asked last where there is a choice.
        late: those whose answers were late since the failure detector last checked. The dict
            serves as an ordered set.
        full: those whose disks refuse writes, which may include this member. Their peers count them
            as slow.
        stalled: those whose disks do not answer, which may include this member.
        withdrawn: the stalled members that are not asked, because the other owners can do without
            them. They also count as ``full``.
        stopping: those that have announced their shutdown, and the time by which it should be over.
        in_doubt: those that have said that they may have lost writes.
        unheard: the peers that have not yet told this member which of its writes from before its
            restart they have seen. Their answers show whether this member has started from an
            outdated disk.
        displaced: those at whose address some other process gave the latest answer.
        seen_up: those that have been up before.
        greeted_by: those whose own connection to this process has worked.
        changed_at: when each member last went down or came up. A new topology resets this time for
            all members that are up.
        returned: for each member that was unreachable, the time at which it came back.
        seeds_were_removed: all seeds of this client are processes that the ring no longer has.
    """

    def __init__(self, node_id: NodeId) -> None:
        self.linked: set[NodeId] = {node_id} if node_id else set()
        self.connecting: dict[NodeId, float] = {}
        self.link_has_failed: Callable[[bytes], bool] = lambda _: True
        self.up: set[NodeId] = set(self.linked)
        self.slow: set[NodeId] = set()
        self.late: dict[NodeId, None] = {}
        self.full: set[NodeId] = set()
        self.stalled: set[NodeId] = set()
        self.withdrawn: set[NodeId] = set()
        self.stopping: dict[NodeId, float] = {}
        self.in_doubt: set[NodeId] = set()
        self.unheard: set[NodeId] = set()
        self.displaced: set[NodeId] = set()
        self.seen_up: set[NodeId] = set()
        self.greeted_by: set[NodeId] = set()
        self.changed_at: dict[NodeId, float] = {}
        self.returned: dict[NodeId, float] = {}
        self.seeds_were_removed = False

    def on_new_topology(self, members: Iterable[NodeId], now: float) -> None:
        """Drop former members from ``changed_at``, and set the time of the given members to
        ``now``. A member that is down keeps its earlier time."""
        away = {peer: at for peer, at in self.changed_at.items() if peer not in self.up}
        self.changed_at = {peer: away.get(peer, now) for peer in members}

    def prune_returned(self, now: float) -> set[NodeId]:
        """Drop the peers from ``returned`` that came back long ago, and return the others: they may
        have missed writes."""
        since = now - limits.RETURNED_PEER_SECONDS
        self.returned = {peer: at for peer, at in self.returned.items() if at > since}
        return set(self.returned)

    def forget(self, peer: NodeId) -> None:
        """Drop what is known of a former member."""
        self.seen_up.discard(peer)
        self.greeted_by.discard(peer)
        self.returned.pop(peer, None)
