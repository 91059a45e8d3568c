"""All applications, by name, in the order in which they begin and are checked."""

from typing import Final

from tests.simulation.campaign.application import Application
from tests.simulation.campaign.applications import (
    atomic_keys,
    backups,
    bursts,
    cache,
    channels,
    clears,
    counters,
    crowds,
    gathers,
    indexes,
    keys,
    list_append,
    listings,
    local_copies,
    local_reads,
    locks,
    ordered_buckets,
    sessions,
    sets,
    sloppy_levels,
    stored_indexes,
    touches,
    transfers,
    watches,
    write_order,
    write_skew,
)

_ALL: Final[tuple[type[Application], ...]] = (
    keys.Keys,
    sessions.Sessions,
    gathers.Gathers,
    listings.Listings,
    touches.Touches,
    local_reads.LeaseReaders,
    channels.Subscribers,
    watches.Watchers,
    local_copies.CopyReaders,
    clears.ClearUsers,
    sloppy_levels.SloppyUsers,
    sets.SetUsers,
    ordered_buckets.OrderedUsers,
    counters.CounterUsers,
    transfers.Transfers,
    write_skew.WriteSkew,
    list_append.ListAppend,
    indexes.IndexUsers,
    stored_indexes.StoredIndexUsers,
    bursts.Bursts,
    backups.Backups,
    cache.CacheUsers,
    crowds.Crowds,
    write_order.WriteOrder,
    atomic_keys.AtomicUsers,
    locks.LockUsers,
)

APPLICATIONS: Final = {application.name: application for application in _ALL}
