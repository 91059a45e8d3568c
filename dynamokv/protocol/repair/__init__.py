"""Repair: the background work that makes the copies of a partition equal.

- ``hinted_handoff`` delivers the writes that an owner has missed while it was down.
- ``anti_entropy`` finds all other differences, by comparing Merkle trees.
- ``range_transfer`` copies a partition to a new owner.
- ``recovery`` keeps a member that has lost data out of quorums until it has caught up.
- ``tombstone_gc`` drops deleted keys once all owners know that they are deleted.
"""
