"""Local reads as plain data, for the status and the metrics: how many there are, and why not more.

A read is *local* if it sends no message to another host. ``local_reads`` is about the callers of
one member and its workers, or of one client. ``read_leases`` is always about a member.
*Workers* are the processes of a host that share its member. The figures come from the ``core``, the
state machine that runs the protocol in a process.

An owner of a key reads it locally as the *holder* of read leases from the other owners, once its
copy is *settled*: known to have missed no write. Any other process does so as a *borrower*, under a
*loan* from such a holder. A holder or borrower that has delayed writes is *paused*: for a while, it
gets no lease or loan.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any, Final

from dynamokv.merkle.tree import FAN_OUT
from dynamokv.protocol.client import ClientNode
from dynamokv.protocol.extensions.leases.borrower.borrower import Borrower
from dynamokv.protocol.extensions.leases.lender.loans import NEWCOMERS
from dynamokv.protocol.extensions.leases.replies import MISS_CAUSES
from dynamokv.records.keys import END_OF_DATA, is_lock_row, partition_of
from dynamokv.runtime.reports.owners import RunningProcess

if TYPE_CHECKING:
    from dynamokv.protocol.extensions.state import ExtendedState
    from dynamokv.protocol.node import MemberNode

NO_LOANS: Final = "has read_loans=False"


def read_counters(core: MemberNode) -> dict[str, int]:
    """Three counts of reads: those that this member and its workers have made locally, those that
    they have sent to other hosts, and those that this member's copies have answered for other
    hosts."""
    local = core.read_leases.local
    return {
        "local_reads": local.hits,
        "local_read_misses": sum(local.misses.values()),
        "reads_for_others": local.reads_for_others,
    }


def local_reads(core: MemberNode) -> dict[str, Any]:
    """The reads of a member and its workers."""
    leases = core.read_leases
    why_not = _why_no_leases(core) or _why_no_loans(core)
    hits = leases.local.hits
    return _reads(hits, leases.local.misses, leases.borrower, why_not)


def with_own_reads(document: Mapping[str, Any], process: RunningProcess) -> dict[str, Any]:
    """A member's status or metrics, with this client's ``local_reads`` in place of the member's.
    Any thread may call."""
    if not isinstance(core := process.core, ClientNode):
        return dict(document)
    hits = 0
    misses = dict.fromkeys(MISS_CAUSES, 0)
    why_not = f"this client {NO_LOANS}"
    if borrower := core.borrower:
        hits = borrower.table_hits
        why_not = borrower.why_not
        misses["not_borrowed"] = borrower.demand.misses
    return {**document, "local_reads": _reads(hits, misses, borrower, why_not)}


def local_read_of(core: MemberNode, name: bytes) -> dict[str, Any]:
    """Whether a quorum read of one key is ``local`` at this member now, and ``why``."""
    state = core.state
    # ``copies.table`` is the cache for local reads, and ``copies.partitions`` are the partitions
    # that have all the leases they need.
    copies = state.leases.copies
    key, owners = state.ring.locate(name)
    if [*owners] == [state.node_id]:
        return {"local": True, "why": "this member is the only owner"}
    if is_lock_row(key):
        why = "locks always ask a majority"
    elif copies.table is None or core.read_leases.holder is None:
        why = _why_no_leases(core)
    elif state.node_id not in owners:
        return borrowed_read_of(core.read_leases.borrower, name, "this member")
    elif copies.seconds_left() <= 0 or partition_of(key) not in copies.partitions:
        why = f"no read lease: {_why_no_leases(core) or 'it has run out, or the partition moves'}"
    elif copies.table.has(name) or key in copies.settled:
        return {"local": True, "why": "this member holds read leases, and its copy is current"}
    else:
        why = "no quorum has confirmed this copy since the last write or the start of the leases"
    return {"local": False, "why": why}


def borrowed_read_of(borrower: Borrower | None, name: bytes, who: str) -> dict[str, Any]:
    """``local_read_of`` for a process that does not own the key. Any thread may call."""
    if borrower is None:
        return {"local": False, "why": f"{who} is no owner, and {NO_LOANS}"}
    if borrower.has(name):
        return {"local": True, "why": f"{who} has borrowed the key"}
    why = borrower.why_not or "it is read too seldom here, or was just written"
    return {"local": False, "why": f"{who} has not borrowed the key: {why}"}


def _reads(
    hits: int, misses: Mapping[str, int], borrower: Borrower | None, why_not: str
) -> dict[str, Any]:
    return {
        "share": _share(hits, sum(misses.values())),
        "hits": hits,
        "misses": dict(misses),
        "why_not": why_not,
        "borrowed": _borrowed(borrower),
    }


def _share(hits: int, misses: int) -> float | None:
    return hits / (hits + misses) if hits or misses else None


def _borrowed(borrower: Borrower | None) -> dict[str, int]:
    """By lending member, the number of keys borrowed from it. A loan without a ``generation`` has
    not been granted yet, and is left out."""
    loans = borrower.loans.copy() if borrower else {}
    return {
        peer.hex(): len(loan.names) for peer, loan in loans.items() if loan.generation is not None
    }


def read_leases(core: MemberNode) -> dict[str, Any]:
    """The leases and loans of this member, and what they have saved and cost since its start.
    ``paused`` has the seconds for which each slow holder is still refused."""
    state = core.state
    holder = core.read_leases.holder
    now = state.clock.monotonic()
    # A lease that ``is_assumed`` is one that this member may have granted before its restart.
    grants = state.leases.grants
    counted = read_counters(core)
    waits = state.counters.get("held_answers", 0)  # answers that have waited for a holder
    waited_us = state.counters.get("held_answers_us", 0)
    copies = state.leases.copies
    # ``NEWCOMERS`` is one entry that stands for all borrowers without a loan.
    loans = [
        loan
        for loan in state.leases.loans.running.values()
        if loan.run != NEWCOMERS and loan.until > now
    ]
    # ``pauses`` has when the pause of each borrower ends, by the id of its run.
    paused = [run for run, (end, _) in state.leases.loans.pauses.items() if end > now]
    # The keys that a write or a proposal keeps from being read locally. Locks and the member's own
    # rows (from ``END_OF_DATA`` on) are never read locally, and are not counted.
    unsettled = copies.settled.unsettled if copies.partitions else {}
    return {
        "held_from": sorted(peer.hex() for peer in holder.grantors) if holder else [],
        # The absent owners, from which this member has no lease.
        "without": sorted(peer.hex() for peer in copies.without),
        "why_not": _why_no_leases(core),
        "settled_share": _settled_share(state),
        "unsettled_keys": sum(key < END_OF_DATA and not is_lock_row(key) for key in unsettled),
        "granted_to": sorted(
            peer.hex()
            for peer, lease in grants.leases.items()
            if lease.until > now and not lease.is_assumed
        ),
        "paused": {peer.hex(): end - now for peer, (end, _) in grants.pauses.items() if end > now},
        "borrowers": len(loans),
        "lent_keys": sum(len(loan.keys) for loan in loans),
        "paused_borrowers": sum(run != NEWCOMERS for run in paused),
        "borrowed_keys": sum(_borrowed(core.read_leases.borrower).values()),
        "why_no_loans": _why_no_loans(core),
        "local_share": _share(counted["local_reads"], counted["local_read_misses"]),
        "mean_wait": waited_us / waits / 1_000_000 if waits else 0.0,
    }


def _settled_share(state: ExtendedState) -> float:
    """The share of this member's key space that its store may answer without asking others."""
    settled = state.leases.copies.settled
    owned = sum(state.node_id in owners for owners in state.ring.owners)
    # Each partition has a bit set of its Merkle tree's ``FAN_OUT`` branches. A branch counts if it
    # equals those of the other owners (``current``), and no Paxos round can change it
    # (``decided``).
    branches = (bits & settled.decided.get(at, 0) for at, bits in settled.current.items())
    return sum(map(int.bit_count, branches)) / (FAN_OUT * owned) if owned else 0.0


def _why_no_leases(core: MemberNode) -> str:
    if holder := core.read_leases.holder:
        return holder.why_not
    is_on = core.state.settings.read_lease
    return f"this member {'could not map read_table_bytes' if is_on else 'has read_lease=0'}"


def _why_no_loans(core: MemberNode) -> str:
    leases = core.read_leases
    if core.state.ring.owns_all:
        return ""
    if leases.borrower:
        return leases.borrower.why_not
    return f"this member {NO_LOANS}" if leases.holder else _why_no_leases(core)
