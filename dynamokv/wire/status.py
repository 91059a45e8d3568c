"""The types of ``status()``, whose result is a plain dictionary. ``docs/reference/metrics.md``
explains the fields. Ids are in hexadecimal, times are in seconds, and a field that explains a fault
is an empty string while there is no such fault.

A client returns the status of the member that it has asked, so the result has the same type on a
client as on a member. During a rolling upgrade, that member may lack the newer fields: read those
with ``get``.
"""

# No ``from __future__ import annotations``: TypedDict would compile each one at import.
from typing import Any, TypedDict


class StatusOfMember(TypedDict):
    """One member, as the reporting member sees it."""

    address: str
    zone: str
    region: str
    weight: int
    self: bool
    state: str
    why: str
    state_seconds: float
    loop_lag: float
    membership: str
    durable: bool
    disk_full: bool
    disk_stalled: bool
    in_doubt: bool
    voter: bool
    filling: bool
    joining: bool
    feature_level: int | None
    refused: str
    clock_ahead: float
    full: bool
    fault: str


class StatusOfRegion(TypedDict):
    """One region, as the reporting member sees it."""

    stage: str
    members: int
    up: int
    cut_off: bool
    round_trip: float | None
    lag: float
    notice: str


class StatusOfChange(TypedDict):
    """What is left of one member's join, leave or replacement."""

    change: str
    partitions: int
    rows: int | None
    rows_per_second: float | None
    seconds_left: float | None
    blocked_by: str


class StatusOfRollback(TypedDict):
    """Whether the ring can go back to the previous release."""

    to: str
    open: bool
    kept_open: bool
    closed_by: str


class StatusOfSnapshots(TypedDict):
    """The snapshots that a member keeps for backups. ``lost`` has a count for each reason."""

    open: int
    image_bytes: int  # the size of the old rows that are kept because they have changed since
    lost: dict[str, int]


class StatusOfEviction(TypedDict):
    """The fields of ``Status`` that cache eviction reports."""

    eviction_bound: int | None  # the bytes of data near which eviction starts
    passed_over: bool  # other programs have filled the disk, so writes go on without this member


class Status(StatusOfEviction):
    """A member's health, and its view of the ring."""

    # The member.
    node_id: str
    version: str
    address: str
    region: str
    state: str
    data_dir: str
    durability: str
    encrypted: bool
    server: str  # the application server that this process runs in
    seeds: list[str]

    # Its health.
    healthy: bool
    ready: bool
    ready_at: list[int]  # the consistency levels at which it is ready
    not_ready_because: str
    disk_error: str
    keys_error: str
    in_doubt: dict[str, Any] | None
    standing: dict[str, str]  # what its copies cannot be used for now, each with the reason
    full: str
    memory_full: bool
    cannot_give: str  # the damaged partitions that others cannot copy from this member

    # The ring.
    cluster: str
    cluster_id: str
    epoch: int
    partitions: int
    n: int
    replicas: int  # the fewest copies that any key has now, counted per region
    replicas_max: int
    adds_extra_copies: bool
    owner_sets: int  # how many different combinations of members own partitions
    regrouping: bool
    clear_marks: int
    recoveries: int  # how often the ring has gone on without most of its voters
    advice: str
    rollback: StatusOfRollback
    members: dict[str, StatusOfMember]
    regions: dict[str, StatusOfRegion]
    changes: dict[str, StatusOfChange]

    # The ring's health.
    degraded: bool
    degraded_because: str
    split: str  # this member has met another ring, or a copy of itself
    alone: str  # this member has no seeds, and is a ring of its own
    seeds_gone: str
    majority_lost: str
    ownerless_partitions: int
    write_copies: int  # the fewest owners that a write of any key reaches now
    lacks_copies: bool
    away: dict[str, str]  # for each unreachable member, why the ring has not removed it

    # The figures of single mechanisms, most of which ``metrics()`` has too.
    hints: dict[str, dict[str, Any]]
    hints_full: str
    snapshots: StatusOfSnapshots
    transactions: dict[str, int]
    tasks: dict[str, dict[str, int]]
    filling: dict[str, Any] | None
    trees: dict[str, Any]
    horizons: dict[str, Any]
    local_reads: dict[str, Any]
    read_leases: dict[str, Any]
    storage: dict[str, Any]
