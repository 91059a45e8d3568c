"""The presets. ``campaign`` has all layouts, faults and applications. Each other one narrows them
to one subject, and so plays many more histories of that subject in the same time."""

from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Final

from dynamokv.limits import RANGE_ROWS_MAX, SCAN_PAGE_ITEMS, KiB, MiB
from dynamokv.records.record import SHORT_ENTRIES
from dynamokv.storage.lsm.options import Compaction, Compression, LSMOptions
from dynamokv.types import Durability
from tests.simulation.campaign import coverage, pairs, stalls, upgrades
from tests.simulation.campaign.applications import (
    APPLICATIONS,
    backups,
    counters,
    ordered_buckets,
    sloppy_levels,
    stored_indexes,
    transactions,
    write_order,
)
from tests.simulation.campaign.checkers import copies, regions, survival
from tests.simulation.campaign.faults import COMMON, FAMILIES
from tests.simulation.campaign.plan import NO_GRACE_SECONDS
from tests.simulation.campaign.preset import Preset


def one_in(runs: int, rare: Any = True, usual: Any = False) -> list[Any]:
    """Choices of which one is rare."""
    return [rare, *[usual] * (runs - 1)]


def rings(*sizes: tuple[int, int]) -> list[dict[str, int]]:
    """Choices of the number of members, and of copies."""
    return [{"members": members, "n": n} for members, n in sizes]


def small_store(random: Random) -> LSMOptions:
    """Small sizes, so that seconds of work reach every part of a store."""
    merge_tables = random.choice((2, 4))
    return LSMOptions(
        memtable_bytes=random.choice((1, 4, 64)) * KiB,
        cache_bytes=random.choice((0, 4 * KiB, 256 * KiB)),
        block_bytes=random.choice((128, 512, 4 * KiB)),
        compression=random.choice(tuple(Compression)),
        bloom_bits=random.choice((0, 4, 12)),
        compaction=random.choice(tuple(Compaction)),
        table_bytes=random.choice((2, 8, 64)) * KiB,
        level_bytes=random.choice((8, 64)) * KiB,
        level_ratio=random.choice((2, 10)),
        merge_tables=merge_tables,
        slow_tables=merge_tables + random.choice((2, 16)),
        stop_tables=merge_tables + random.choice((18, 40)),
        scrub_seconds=random.choice((0.0, 1.0, 100.0)),
    )


SMALL_REGIONS: Final = (
    *[(2, "aabb")] * 3,
    *[(1, "ab"), (1, "aab"), (1, "abb"), (1, "abc"), (2, "aaabb"), (2, "aabbb"), (3, "aaabbb")],
)
"""Choices of ``n``, and of the sites of the members, as in the next two."""

LARGER_REGIONS: Final = (
    *[(1, "aabcc"), (2, "aaabbb"), (2, "aabbcc"), (2, "aaabbcc")],
    *[(3, "aaabbb"), (3, "aaaabbb"), (3, "aaabbbb"), (3, "aaabbbccc")],
)
ZONES: Final = ((3, "abc"), (3, "aabbc"), (3, "aabb"), (2, "aabc"))


def in_sites(random: Random, shapes: Sequence[tuple[int, str]] = SMALL_REGIONS) -> dict[str, Any]:
    """Regions or zones, each with a client."""
    zones_alone = random.random() < 0.15
    n, sites = random.choice(ZONES if zones_alone else shapes)
    return {
        "members": len(sites),
        "n": n,
        "grows": False,
        "sites": sites,
        "zones_alone": zones_alone,
        "round_trips_ms": tuple(random.choices((20, 40, 60, 100, 150), k=3)),
        "clients": len({*sites}),
        "remove_after": random.choice(one_in(5, 3.0, 0.0)),
        "budget_ms": 1_500,
    }


NEAR_OR_FAR: Final = [(100, 1_000), (100, 20_000)]

BOUNDS: Final = [
    {"engine": "memory", "bounds": it}
    for it in ((120_000,), (120_000,), (120_000, 200_000), (120_000, None, 150_000))
]
"""Some fifteen pages fit (``applications/cache.py``)."""


def bounded_files(random: Random) -> dict[str, Any]:
    """The same bounds on files. Pages would compress to nothing, and a log must not fill one."""
    sizes = {"memtable_bytes": random.choice((4, 16)) * KiB, "table_bytes": 32 * KiB}
    store = replace(small_store(random), compression=Compression.NONE, **sizes)
    files = {"engine": "lsm", "store": store, "small_space": random.random() < 0.4}
    return random.choice(BOUNDS) | files


SMALL: Final = {
    "newcomers": 1,
    "partitions": 4,
    "engine": one_in(5, "memory", "lsm"),
    "latency_us": NEAR_OR_FAR,
    "notice_us": [500, 200_000],
    "disk_us": [50, 300, 3_000],
    "tombstone_grace": one_in(3, 1.0, NO_GRACE_SECONDS),
    "floors_above": [1, 1, 3, SHORT_ENTRIES],
    "direct_calls": one_in(2),
    "read_loans": one_in(6, False, True),
    "begins_with_leases": True,
    "range_rows": [2, 4, 7, RANGE_ROWS_MAX],
    "share_rest_ms": [(20, 100), (200, 1_000), (1_000, 1_000)],
    "hot_keys": 2,
    "cold_keys": 8,
    "operations_per_second": 10.0,
    "seconds": 3.0,
    "aftermath": one_in(5),
}
"""What most layouts have in common."""

CAMPAIGN: Final = Preset(
    layout=SMALL
    | {
        # Most rings are small, because the work grows with the square.
        "ring": [
            *rings(*[(3, 3)] * 7, *[(4, 3)] * 12, *[(5, 3)] * 8, *[(3, 2), (6, 3)] * 3),
            *rings((1, 1), (2, 1), (2, 2), (4, 2), (5, 5)),
            *({"members": it, "n": it, "grows": True} for it in (3, 3, 3, 4, 5)),
            *[lambda random: {"members": random.randint(7, 12)}] * 2,
        ],
        "newcomers": [1, 2, 3],
        "clients": [1, 1, 2],
        "workers": [0, 0, 0, 1, 2],
        # With many, their roots are compared at once.
        "partitions": [1, 2, 2, 4, 4, 4, 4, 8, 8, 32],
        "store": small_store,
        "bound": BOUNDS + [bounded_files] * 4 + [{}] * 56,
        "durability": [Durability.FSYNC] * 21 + [*Durability],
        "cold_share": one_in(6, 0.2, 0.0),
        "tree_journal_bytes": one_in(6, 4 * KiB, 0),
        "remove_after": one_in(12, 3.0, 0.0),
        "sibling_cap": one_in(3, 4, 64),
        "in_flight_max": one_in(4, 8, 1024),
        "scan_page_items": [1, 4, 16, SCAN_PAGE_ITEMS],
        "stream_block_bytes": [0, 64, 64, 1024],
        "hedge_after": [0.005, 0.03, 1.0],
        "latency_us": [(500, 500), *NEAR_OR_FAR],
        "notice_us": [500, 5_000, 200_000],
        "disk_us": [50, 300, 3_000, 20_000],
        "hot_keys": [2, 3, 4],
        "cold_keys": [0, 10, 20],
        "read_lease": [0.0, 0.0, 0.25, 0.5, 1.0],
        "begins_with_leases": one_in(2),
        "previous_members": one_in(16, 1, 0),
        "early_evictions": one_in(2),
        "values_bytes": [16, 64, 600],
        "budget_ms": one_in(3, 300, 1_500),
        "tombstone_grace": [0.3, 0.3, 1.0, NO_GRACE_SECONDS],
        "tree_check_interval": [0.1, 1.0, 30.0, 30.0],
        "hint_bytes": [300, 3 * KiB, 4 * MiB, 4 * MiB],
        "operations_per_second": 20.0,
        "seconds": 4.0,
        "aftermath": one_in(8),
        "both_paths": one_in(24),
        "distance": one_in(12, in_sites, {}),
    },
    faults={name: it.usual_share() for name, it in COMMON.items()} | {"calm round": 0.3},
    scales=(0.5, 1.0, 1.5),
    featured=[*COMMON],
    applications={name: one_in(20, it.users, 0) for name, it in APPLICATIONS.items() if it.users},
    rare_states=coverage.STATES,
)

MARATHON: Final = replace(
    CAMPAIGN,
    layout=CAMPAIGN.layout
    | {"partitions": [8, 16, 64], "cold_keys": [10, 50], "clients": [1, 2, 3]}
    | {"operations_per_second": 50.0, "seconds": 8.0, "aftermath": True},
    scales=(1.0, 2.0, 3.5),
    applications={name: one_in(4, max(it), 0) for name, it in CAMPAIGN.applications.items()},
)
"""More of everything, at several times the cost."""

ATOMIC: Final = Preset(
    layout=CAMPAIGN.layout
    | {"store": LSMOptions(), "durability": Durability.FSYNC, "partitions": 8, "cold_keys": 0}
    | {"operations_per_second": 8.0, "seconds": 3.0, "aftermath": False, "both_paths": False},
    faults={name: 0.2 for name, it in COMMON.items() if not (it.lossy or it.seconds_min)},
    scales=(0.5, 1.0, 1.5),
    applications={"atomic keys": [6], "locks": one_in(3, 5, 0)},
)

LEASES: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(3, 3)] * 6, *[(4, 3)] * 4, (3, 2), (4, 2), (3, 1), (4, 4), (5, 5)),
        "workers": one_in(4, 1, 0),
        "latency_us": [(100, 5_000), *NEAR_OR_FAR],
        "notice_us": [500, 200_000, 2_000_000],
        "read_lease": [0.2, 0.2, 0.2, 0.5, 0.5, 1.0],
        "begins_with_leases": one_in(5, False, True),
        "lease_write_share": [0.1, 0.25, 0.5],
        "previous_members": one_in(10, 1, 0),
        "operations_per_second": 2.0,
        "heals": one_in(5),
        "aftermath": False,
        "both_paths": one_in(16),
    },
    # Under many faults, few tables are open. So those that are not aimed at leases are rare.
    faults={
        **dict.fromkeys(("held messages", "clock rates", "takeover"), 0.6),
        **dict.fromkeys(("absent owner", "failing borrower", "quick restart"), 0.4),
        **dict.fromkeys(("isolation", "suspension", "one-way cut", "clock freeze"), 0.25),
        **dict.fromkeys(("partition", "slow links", "pause", "kill", "clean restart"), 0.12),
        **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.1),
        **dict.fromkeys(("slow disk", "join", "leave", "lost member"), 0.1),
        **dict.fromkeys(("failing writes", "wiped disk", "older copy", "young deaths"), 0.05),
        "change of n": 0.1,
    },
    strengths=(1.0, 1.0, 3.0),
    applications={"local reads": [8], "sets": one_in(5, 1, 0)},
)

REMOVALS: Final = Preset(
    layout=SMALL
    | {
        "ring": rings((3, 3), *[(4, 3)] * 4, (4, 2), (5, 3), (5, 4), (6, 3)),
        "read_lease": one_in(4, 0.5, 0.0),
        "remove_after": [1.0, 3.0, 6.0],
        "operations_per_second": 6.0,
        "seconds": 13.0,
        "heals": one_in(2),
        # The aftermath stops a member, and expects all others to have noticed within a second.
        "late notice": one_in(3, {"notice_us": 2_000_000, "aftermath": False}, {}),
        "both_paths": one_in(16),
    },
    faults={
        **dict.fromkeys(("long cut", "long outage", "destroyed host"), 0.3),
        **dict.fromkeys(("flapping", "long pause", "join"), 0.25),
        **dict.fromkeys(("leave", "killed proposer", "one-way cut", "kill", "damaged log"), 0.1),
        "change of n": 0.1,
        **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.1),
    },
    strengths=(0.5, 1.0),
    featured=("long cut", "long outage", "destroyed host"),
    applications={"atomic keys": one_in(10, 1, 0)},
)

BOUNDED: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(3, 3)] * 4, (4, 3), (3, 2), (4, 2)),
        "workers": one_in(5, 1, 0),
        "bound": BOUNDS,
        "tombstone_grace": [0.3, 1.0, NO_GRACE_SECONDS],
        "read_lease": [0.0, 0.5, 0.5],
        "early_evictions": one_in(3, False, True),
        "values_bytes": 600,
        "seconds": 2.0,
        "heals": one_in(2),
    },
    faults={
        **dict.fromkeys(("partition", "one-way cut", "kill", "held messages", "reordering"), 0.4),
        **dict.fromkeys(("loss", "very late", "duplication", "slow links", "broken links"), 0.2),
        **dict.fromkeys(("pause", "clean restart", "power cut", "slow disk", "late loops"), 0.2),
        **dict.fromkeys(("join", "leave", "lost member", "wiped disk", "older copy"), 0.15),
        **dict.fromkeys(
            ("clock offset", "clock jump", "abandoned requests", "stale contexts"), 0.15
        ),
        **dict.fromkeys(("crowded disk", "takeover"), 0.5),
    },
    scales=(0.0, 0.5, 0.5, 1.0, 1.0),
    strengths=(1.0, 3.0, 3.0),
    applications={
        "cache": [3],
        "write order": one_in(3, 0, 3),
        **dict.fromkeys(("atomic keys", "local copies", "sets"), one_in(5, 1, 0)),
        **dict.fromkeys(("locks", "watches", "touches", "local reads"), one_in(4, 2, 0)),
    },
    rare_states=write_order.RARE_STATES,
)

BOUNDED_FILES: Final = replace(
    BOUNDED,
    layout=BOUNDED.layout
    | {"bound": bounded_files, "stream_block_bytes": [KiB, 16 * KiB]}
    | {"tree_check_interval": [1.0, 30.0]},
    faults=BOUNDED.faults
    | dict.fromkeys(("full disk", "failing writes", "crash in apply", "damaged log"), 0.1),
    scales=(0.0, 0.5),
    featured=("bit rot", "damaged log", "damaged streams", "failing reads", "join", "leave"),
    rare_states=coverage.SIZE_LIMIT_STATES,
)

DISKS: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(3, 3)] * 6, (4, 3), (4, 3), (3, 2)),
        "workers": one_in(10, 1, 0),
        "engine": "lsm",
        "store": [LSMOptions(memtable_bytes=it * KiB) for it in (32, 256)],
        "stream_block_bytes": [0, 1024],
        "durability": [Durability.FSYNC] * 12 + [*Durability],
        "disk_us": [300, 3_000, 20_000],
        "cold_share": [0.0, 0.1, 0.5, 0.5],
        "cold_read_ms": [5, 5, 50, 50, 500],
        "tree_journal_bytes": [KiB, 4 * KiB, 64 * KiB],
        "read_lease": [0.0, 0.0, 0.0, 0.5, 1.0, 1.0],
        "read_loans": one_in(4),
        "budget_ms": one_in(4, stalls.PATIENT_MS, 1_500),
        "operations_per_second": 7.0,
        "seconds": 10.0,
    },
    faults={
        **dict.fromkeys(("power cut", "crash in apply", "slow disk"), 0.25),
        **dict.fromkeys(("power cut everywhere", "kill", "clean restart", "full disk"), 0.12),
        **dict.fromkeys(("partition", "reordering", "loss", "pause", "join", "leave"), 0.08),
        **dict.fromkeys(("power cut in a stall", "takeover"), 0.6),
    },
    # If a stall is the only fault, calls have to succeed beside it (``stalls.py``).
    scales=(0.0, 1.0),
    strengths=(0.5, 1.0),
    featured=("hanging disk", "hanging disks", "hanging disk", "all disks slow"),
    applications={"atomic keys": [1], "local reads": [0, 1]},
    rare_states=stalls.RARE_STATES,
)

HOT_KEYS: Final = Preset(
    layout=SMALL
    | {
        "members": one_in(4, 4, 3),
        "workers": [0, 1],
        "sibling_cap": one_in(3, 6, 64),
        "latency_us": [(100, 5_000), *NEAR_OR_FAR],
        "disk_us": [300, 3_000, 20_000],
        "hot_keys": [1, 2, 3],
        "cold_keys": 16,
        "read_lease": [0.0, 0.25, 0.5],
        "previous_members": one_in(10, 1, 0),
        "both_paths": one_in(16),
    },
    faults={
        **dict.fromkeys(
            ("loss", "reordering", "slow links", "slow disk", "late loops", "leave"), 0.3
        ),
        **dict.fromkeys(
            ("power cut everywhere", "partition", "one-way cut", "held messages"), 0.15
        ),
        **dict.fromkeys(("clean restart", "broken links", "abandoned requests"), 0.15),
        **dict.fromkeys(("power cut", "join", "takeover"), 1.0),
    },
    strengths=(1.0, 2.0),
    applications={"crowds": [3]},
    rare_states=coverage.HOT_KEY_STATES,
)

REGIONS: Final = Preset(
    layout=SMALL
    | {
        "distance": partial(in_sites, shapes=SMALL_REGIONS + LARGER_REGIONS),
        "newcomers": 2,
        "workers": one_in(4, 1, 0),
        "engine": ["lsm", "memory"],
        "latency_us": (100, 500),
        "disk_us": one_in(3, 2_000, 300),
        "read_lease": [0.0, 0.0, 0.5, 1.0],
        "read_loans": one_in(2),
        "operations_per_second": 24.0,
        "seconds": 5.0,
        "aftermath": True,
        # The aftermath restarts a member, and expects all others to have noticed within a second.
        "late notice": one_in(4, {"notice_us": 1_000_000, "aftermath": False}, {}),
        "no directories": one_in(
            16, {"in_memory": True, "engine": "memory", "remove_after": 0.0, "aftermath": False}, {}
        ),
    },
    faults={
        "long site cut": 1.0,
        **dict.fromkeys(("site cut", "one-way site cut", "partial cut", "added region"), 0.35),
        **dict.fromkeys(("join", "leave", "lost member", "dropped region"), 0.2),
        **dict.fromkeys(("kill", "power cut", "dying relay", "site outage"), 0.2),
        **dict.fromkeys(
            ("clean restart", "one-way cut", "partition", "takeover", "change of n"), 0.1
        ),
        **dict.fromkeys(("loss", "reordering", "very late", "duplication", "pause"), 0.05),
    },
    scales=(0.5, 1.0, 1.5),
    strengths=(0.7, 1.0, 2.0),
    featured=("site cut", "partial cut", "site cut", "one-way site cut", "added region"),
    applications={
        "atomic keys": one_in(3, 1, 0),
        "locks": one_in(8, 2, 0),
        "local reads": one_in(8, 1, 0),
    },
    rare_states=regions.RARE_STATES,
)

SPLITS: Final = (
    *("flapping fallback", "delayed hints", "settled split", "split from the owners"),
    *("change behind a cut", "removal behind a cut", "visitor behind a cut"),
)

SLOPPY: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(5, 3)] * 8, *[(4, 3), (6, 3)] * 3, (4, 2), (7, 3), (9, 3)),
        "distance": one_in(8, partial(in_sites, shapes=[(2, "aaaabb"), (3, "aaaaabbb")]), {}),
        "workers": one_in(5, 1, 0),
        "partitions": [1, 1, 2, 4],
        "store": small_store,
        "hint_bytes": [0, 200, 600, *[4 * MiB] * 9],
        "remove_after": one_in(4, 1.0, 0.0),
        "tombstone_grace": 0.3,
        "read_lease": one_in(3, 0.25, 0.0),
        "operations_per_second": 2.0,
        "seconds": 5.0,
    },
    faults={
        **dict.fromkeys((*SPLITS, "kill", "clean restart", "power cut", "clock offset"), 0.2),
        **dict.fromkeys(("partition", "join", "leave", "replaced member", "calm round"), 0.1),
        **dict.fromkeys(("loss", "duplication", "very late", "change of n"), 0.1),
    },
    scales=(0.5, 1.0),
    strengths=(1.0, 3.0),
    featured=SPLITS,
    applications={"sloppy levels": [3], "sets": [2]},
    rare_states=(*sloppy_levels.RARE_STATES, *survival.RARE_STATES),
)

COLLECTING: Final = Preset(
    layout=SMALL
    | {
        "ring": rings((3, 3), (3, 3), (4, 3), (5, 3), (5, 3)),
        "partitions": [1, 2],
        "scan_page_items": [1, SCAN_PAGE_ITEMS],
        "hint_bytes": one_in(4, 0, 4 * MiB),
        "tombstone_grace": 0.3,
        "cold_keys": 2,
        "operations_per_second": 2.0,  # with more, a deleted key is written before it is collected
        "seconds": 12.0,
        "aftermath": True,
    },
    faults=dict.fromkeys(
        ("kill", "clean restart", "partition", "loss", "full disk", "clock offset", "calm round"),
        0.25,
    ),
    strengths=(1.0, 3.0),
    featured=(
        *("copy behind fallbacks", "copy from before a collection", "frames after collection"),
        *("replacement without horizons", "damaged log"),
    ),
    applications={},
    rare_states=("collected", "below_horizon"),
)

FLOORS: Final = replace(
    COLLECTING,
    layout=COLLECTING.layout
    | {"floors_above": one_in(4, 3, 1), "operations_per_second": 10.0, "aftermath": one_in(3)},
    faults=COLLECTING.faults | {"new actors": 1.0, "stale contexts": 1.0},
    applications={"atomic keys": one_in(3, 1, 0), "sets": one_in(3, 1, 0)},
    rare_states=("floors raised",),
)

ORDERED: Final = Preset(
    layout=SMALL
    | {
        "members": [3, 3, 4, 4, 5],
        "workers": one_in(3, 1, 0),
        "partitions": [1, 1, 2],
        "engine": ["lsm", "memory"],
        "store": small_store,
        "latency_us": (100, 3_000),
        "tombstone_grace": 0.3,
        "read_lease": [0.0, 0.25],
        "budget_ms": 700,
        "operations_per_second": 4.0,
        "seconds": 6.0,
        "distance": one_in(8, in_sites, {}),
    },
    faults={
        **dict.fromkeys(("calm round", "writes at a horizon", "stale owner", "takeover"), 0.2),
        **dict.fromkeys(("partition", "kill", "join", "leave", "flapping fallback"), 0.25),
        **dict.fromkeys(("one-way cut", "clean restart", "clock offset", "damaged log"), 0.1),
    },
    strengths=(1.0, 2.0),
    featured=(
        *("writes at a horizon", "stale owner", "slow holder", "oversleeping holder"),
        *("older copy", "write beside deletes"),
    ),
    applications={"ordered buckets": [2], "counters": [3]},
    rare_states=(*ordered_buckets.RARE_STATES, *counters.RARE_STATES),
)

TRANSACTIONS: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(3, 3), (4, 3)] * 3, (5, 3), (3, 2)),
        "workers": [0, 1],
        "engine": ["lsm", "memory"],
        "bound": BOUNDS + [{}] * 16,
        "early_evictions": True,
        "tombstone_grace": [0.3, 1.0, NO_GRACE_SECONDS],
        "rate_limit": [0.0, 0.0, 0.0, 0.0, 8.0, 20.0],
        "latency_us": one_in(6, (100, 20_000), (100, 2_000)),
        "read_lease": one_in(3, 0.5, 0.0),
        "remove_after": one_in(5, 1.0, 0.0),
        "operations_per_second": 2.0,
        "seconds": 4.0,
        "aftermath": one_in(12),
        "distance": one_in(7, lambda random: in_sites(random) | {"seconds": 8.0}, {}),
    },
    faults={
        "crowded disk": 1.0,
        **dict.fromkeys(("takeover", "site cut", "long outage", "destroyed host"), 0.4),
        **dict.fromkeys(("kill", "partition", "pause", "full disk"), 0.3),
        **dict.fromkeys(("power cut", "one-way cut", "join", "leave", "lost member"), 0.15),
        **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.1),
        **dict.fromkeys(("clock offset", "clock jump", "clock freeze", "clean restart"), 0.1),
        **dict.fromkeys(("power cut everywhere", "damaged log", "older copy"), 0.05),
        "change of n": 0.1,
    },
    scales=(0.5, 1.0, 1.5),
    strengths=(0.5, 1.0, 2.0),
    applications={
        "transfers": [2],
        "write skew": [1],
        "list-append": [2],
        "indexes": [2],
        "bursts": [1],
        "cache": one_in(3, 1, 0),
    },
    rare_states=transactions.RARE_STATES,
)

UPGRADES: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(3, 3), (4, 3)] * 3, (5, 3), (3, 2), (2, 2)),
        "workers": one_in(4, 1, 0),
        "read_lease": [0.0, 0.5],
        "tombstone_grace": [0.3, 1.0, NO_GRACE_SECONDS],
        "previous_members": 5,  # all of them
        "upgrade": ["rolling", *["finished", "rolled back", "restarted"] * 2],
        "previous_client": one_in(2),
        "seconds": 6.0,
    },
    faults={
        **dict.fromkeys(("kill", "power cut", "partition", "one-way cut", "new actors"), 0.3),
        **dict.fromkeys(("loss", "reordering", "very late", "duplication", "broken links"), 0.15),
        **dict.fromkeys(("join", "leave", "lost member", "orderly stop", "pause"), 0.15),
        **dict.fromkeys(("killed proposer", "takeover", "calm round", "older copy"), 0.1),
        "change of n": 0.2,
    },
    strengths=(0.5, 1.0, 2.0),
    featured=("kill", "partition", "broken links", "power cut", "join"),
    applications={
        **dict.fromkeys(("atomic keys", "local reads", "sloppy levels", "clears"), one_in(4, 1, 0)),
        **dict.fromkeys(("counters", "ordered buckets", "transfers", "crowds"), one_in(4, 1, 0)),
    },
    rare_states=upgrades.RARE_STATES,
)


def before_upgrade(random: Random) -> dict[str, Any]:
    """All members begin with the previous release."""
    upgrade = random.choice(("rolling", "finished", "rolled back", "restarted"))
    return {"previous_members": 9, "upgrade": upgrade, "seconds": 6.0}


def with_seven_voters(_: Random) -> dict[str, Any]:
    """So many copies that the ring has more than five voters."""
    return {"members": 7, "n": 7, "partitions": 2, "engine": "memory"}


def in_three_zones(random: Random) -> dict[str, Any]:
    """Mostly of unequal sizes, so that some numbers of copies give one of them half."""
    sites = random.choice(("abc", "aabc", "aabc", "aabbc", "aaabc", "aaabc", "aaabbc"))
    zones = {"sites": sites, "zones_alone": True, "round_trips_ms": (2, 4, 20)}
    return zones | {"members": len(sites), "n": 3, "remove_after": 0.0}


_OF_COPIES: Final = [*FAMILIES, *["autoscaler", "lost zone", "jobs", "voters down"] * 5]
"""Shuffled, so that any range of seeds has some of each kind."""

AUTOSCALED: Final = [
    {"members": 3, "partitions": 2, "engine": "memory", "remove_after": it, "leave_on_exit": True}
    for it in (3.0, 8.0)
]

COPIES: Final = Preset(
    layout=SMALL
    | {
        "ring": rings(*[(4, 3)] * 5, *[(5, 3), (3, 3), (6, 3)] * 2, (4, 2), (3, 1), (5, 5), (6, 6)),
        "newcomers": [1, 2],
        "workers": one_in(4, 1, 0),
        "partitions": [4, 4, 8],
        "engine": one_in(3, "lsm", "memory"),
        "stream_block_bytes": [0, 1024],
        "latency_us": one_in(4, (100, 20_000), (100, 2_000)),
        "read_lease": [0.0, 0.25, 0.5],
        "remove_after": one_in(5, 1.0, 0.0),
        "tombstone_grace": [0.3, 1.0, NO_GRACE_SECONDS],
        "seconds": 4.0,
        "aftermath": one_in(8),
        "hint_bytes": one_in(4, 0, 4 * MiB),
        "previous_client": one_in(2),
        "bound": BOUNDS + [{}] * 100,
        "setting": [
            *(before_upgrade, with_seven_voters, *AUTOSCALED),
            *[in_three_zones] * 3,
            *[partial(in_sites, shapes=[(1, "aabb"), (2, "aabb"), (2, "aaabb")])] * 2,
            *[{}] * 11,
        ],
    },
    faults={name: 0.03 for name, it in COMMON.items() if not it.lossy and it.seconds_min <= 6}
    | {
        **dict.fromkeys(("change of n", "autoscaler", "lost zone"), 1.0),
        **dict.fromkeys(("jobs", "voters down"), 0.2),
        **dict.fromkeys(("little room", "regrouping"), 0.7),
        **dict.fromkeys(("join", "leave", "called-off leave", "disk fills in a move"), 0.25),
        **dict.fromkeys(("kill", "partition", "power cut", "site cut", "takeover"), 0.2),
        **dict.fromkeys(("lost member", "destroyed host", "orderly stop", "calm round"), 0.12),
    },
    scales=(0.5, 1.0),
    strengths=(0.7, 1.0, 2.0),
    applications={name: one_in(15, it.users, 0) for name, it in APPLICATIONS.items() if it.users},
    featured=Random(0).sample(_OF_COPIES, len(_OF_COPIES)),
    changes=pairs.CHANGES_OF_N,
    rare_states=copies.RARE_STATES,
)

INDEXES: Final = Preset(
    layout=TRANSACTIONS.layout
    | {
        "partitions": [1, 2, 4],
        "engine": one_in(3, "lsm", "memory"),
        "bound": BOUNDS + [{}] * 40,
        "rate_limit": one_in(10, 20.0, 0.0),
        "scan_page_items": [2, SCAN_PAGE_ITEMS],
        "previous_client": one_in(3),
        "before an upgrade": one_in(12, before_upgrade, {}),
        "operations_per_second": 1.0,
    },
    faults={name: 0.03 for name, it in COMMON.items() if not it.lossy and it.seconds_min <= 6}
    | TRANSACTIONS.faults
    | dict.fromkeys(("one-way cut", "held messages", "loss", "slow disk"), 0.25)
    | {"partition": 0.6, "long outage": 0.15, "destroyed host": 0.2},
    scales=(0.3, 0.6, 1.0),
    strengths=(0.5, 1.0, 2.0),
    applications={"stored indexes": [4]},
    rare_states=stored_indexes.RARE_STATES,
)

BACKUPS: Final = Preset(
    layout=CAMPAIGN.layout
    | {
        "ring": rings(*[(3, 3), (4, 3), (5, 3)] * 3, (6, 3), (3, 2), (1, 1), (5, 5)),
        "partitions": [2, 4, 4, 8],
        "in_flight_max": 1024,
        "latency_us": one_in(6, (100, 20_000), (100, 2_000)),
        "disk_us": [50, 300, 300, 3_000],
        "budget_ms": 1_500,
        "operations_per_second": 3.0,
        "seconds": 3.0,
        "aftermath": one_in(16),
        "both_paths": False,
    },
    faults=CAMPAIGN.faults
    | dict.fromkeys(("kill", "one-way cut", "duplication", "join"), 0.3)
    | {"calm round": 0.1},
    scales=(0.0, 0.3, 0.6),
    # Contexts are for ordinary keys, of which too few are written to meet these faults in each run.
    featured=(*(it for it in COMMON if not it.endswith(" contexts")), *[""] * 27),
    applications={"backups": [2]},
    rare_states=backups.RARE_STATES,
)

PRESETS: Final = {
    "campaign": CAMPAIGN,
    "marathon": MARATHON,
    "power-cuts": replace(
        CAMPAIGN, faults=CAMPAIGN.faults | {"power cut": 1.0, "power cut everywhere": 1.0}
    ),
    "damage": Preset(
        layout=SMALL
        | {"members": one_in(3, 4, 3), "engine": "lsm", "store": small_store}
        | {"tombstone_grace": 0.3, "tree_check_interval": 1.0, "cold_share": one_in(4, 0.2, 0.0)},
        faults={"power cut": 1.0, "power cut everywhere": 0.3, "crash in apply": 0.3},
        featured=("bit rot", "damaged log"),
        applications={"ordered buckets": [0, 1], "clears": one_in(4, 1, 0)},
    ),
    "atomic": ATOMIC,
    "clears": replace(ATOMIC, applications={"clears": [3], "atomic keys": [1]}),
    "transactions": TRANSACTIONS,
    "indexes": INDEXES,
    "backups": BACKUPS,
    "leases": LEASES,
    "removals": REMOVALS,
    "regrouping": replace(
        CAMPAIGN,
        layout=CAMPAIGN.layout
        | {"ring": rings((4, 2), (6, 2), (6, 3), (6, 3)), "partitions": [8, 16]}
        | {"distance": one_in(8, partial(in_sites, shapes=[(2, "aaaabb")]), {})},
        featured=["regrouping"],
        rare_states=("regrouped", "member down in a regrouping"),
    ),
    "copies": COPIES,
    "bounded": BOUNDED,
    "bounded-files": BOUNDED_FILES,
    "disks": DISKS,
    "slow-disks": replace(
        DISKS,
        layout=DISKS.layout | {"budget_ms": stalls.PATIENT_MS},
        featured=["all disks slow"],
        rare_states=(),
    ),
    "ordered": ORDERED,
    "hot-keys": HOT_KEYS,
    "regions": REGIONS,
    "collecting": COLLECTING,
    "floors": FLOORS,
    "sloppy": SLOPPY,
    "upgrades": UPGRADES,
}
