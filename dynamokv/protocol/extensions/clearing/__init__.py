"""Range tombstones for atomic keys: a *clear mark* in the ring record empties a cache of any size.

Deleting each key would take time in proportion to the cache's size. So a clear only adds a mark
with the cache's key prefix to the topology, and the values are deleted later.

Clocks differ, so a timestamp could not tell which values are older than the mark. Paxos ballots
can: the record that brings a mark gives every partition a new version, and a ballot begins with
that version. So each value shows by its ballot whether it was written before the mark, and owners
that know the mark refuse coordinators that do not. Restarts, moves and repair need no rule of their
own.

- ``base/cleared.py`` says what a mark means for a key. Like an expiry, it takes effect by a decided
  write, so the key stays linearizable.
- ``calls`` has a mark made, and waits until it is in force.
- ``proposals`` adds marks to the record, and removes them.
- ``sweep`` deletes the cleared values in the background.
- ``dispatch`` connects these with the node.

New versions end all ballots, so every atomic key is written once more at its next use. That is why
small caches are cleared key by key (``api/large/clearing.py``).
"""
