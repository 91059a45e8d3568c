"""A replica: one member's copy of its partitions.

- ``requests`` answers the reads and writes of coordinators, ``listings`` their pages of keys, and
  ``ranges`` their queries of ordered buckets.
- ``store`` reads records, and merges them by their vector clocks.
- ``dots`` gives each version that this member creates a timestamp and the member's id in vector
  clocks, which ``identity`` stores.
- ``health`` knows what is wrong with the copy, and ``eligibility`` says which uses of the copy each
  problem rules out. ``doubt`` lists the partitions that may lack writes, and ``damage`` the
  unreadable ones.

The other modules keep what ``repair/`` needs beside the records: Merkle ``trees`` (a
``partition_tree`` for each partition), the ``hint_store``, and the ``horizons`` and
``expiry_index`` by which tombstones are collected. ``saved_trees`` and the ``tree_journal`` keep
the trees across restarts. ``custody`` says when data that has moved away may be deleted.
``background_task`` is the base class of tasks that walk the rows.
"""
