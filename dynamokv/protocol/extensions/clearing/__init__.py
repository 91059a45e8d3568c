"""Range tombstones for atomic keys: a *clear mark* in the ring record empties a cache of any size.

Deleting each key would take time in proportion to the cache's size. So a clear only adds a mark
with the cache's key prefix to the ring record, which is the topology that all members share. The
values are deleted later.

Clocks differ, so a timestamp could not tell which values are older than the mark. Paxos ballots
can. The ring record that adds a mark also raises the version number of every partition, and each
ballot begins with its partition's version number. So a value's ballot shows whether the value was
written before the mark. And an owner that knows the mark refuses a coordinator that still uses the
old version number. Restarts, moves and repair need no rule of their own.

- ``base/cleared.py`` says what a mark means for a key. Like an expiry, a mark takes effect on a key
  through a write that Paxos decides, so the key stays linearizable.
- ``calls`` asks the leader for a mark, and waits until the mark is in force.
- ``proposals`` adds marks to the record, and removes them.
- ``sweep`` deletes the cleared values in the background.
- ``dispatch`` connects these with the node.

The new version numbers make all existing ballots obsolete, so every atomic key in the ring is
written once more at its next use. Because of that cost, small caches are cleared key by key
(``api/large/clearing.py``).
"""
