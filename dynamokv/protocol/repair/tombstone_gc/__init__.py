"""Tombstone garbage collection: tombstones are dropped when all owners of their partition have
proved that they hold the same records.

- ``round`` leads one such proof, called a *round*. ``collector`` starts rounds, and performs their
  steps on each member.
- ``busy_round`` is the round for partitions that are written all the time. It relies on ``notes``
  of the keys that change meanwhile.
- ``replica/horizons.py`` holds the *horizon* of each partition: the time below which its owners
  have agreed on all writes. ``horizon_gossip`` spreads the horizons.
- ``read_barrier`` delays the collection until earlier reads have ended.
- ``resync`` removes the deleted values that a member still holds after it has missed a round.
- ``sweeper`` deletes the rows.
"""
