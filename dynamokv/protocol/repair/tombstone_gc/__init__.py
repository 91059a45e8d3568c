"""Tombstone garbage collection: tombstones are dropped when all owners of their partition have
proved that they hold the same records.

- ``collector`` starts rounds, and answers the steps of ``round``.
- ``busy_round`` is the round for partitions that are written all the time; it compares ``notes``.
- ``replica/horizons.py`` holds the horizon of each partition, and ``horizon_gossip`` spreads them.
- ``read_barrier`` delays the collection until earlier reads have ended.
- ``resync`` brings a member up to date whose horizon is behind.
- ``sweeper`` deletes the rows.
"""
