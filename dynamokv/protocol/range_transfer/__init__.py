"""Range transfer: a partition gets new owners without a stale read or a lost write.

- ``copies`` is the part of the member that a partition moves to. Anti-entropy copies the data.
- ``leftovers`` deletes the rows of partitions that this node does not own any more.
"""
