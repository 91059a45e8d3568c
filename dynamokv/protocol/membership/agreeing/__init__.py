"""Agreement on the ring record, which lists the members and the owners of each partition.

Quorums overlap only if all members use the same owners. So each change is a new record, with a
higher epoch, and a few members, the *voters*, choose that record by Paxos.

- ``changes`` proposes the next record. The voters choose it: ``paxos`` is the consensus, and
  ``ballots`` carries it out. ``recovery`` forces a record if most voters are lost.
- ``topology_gossip`` spreads records, also to ``former_members``.
- ``progress`` and ``move_rate`` say how far a change has come.
- ``move_plans`` and ``regrouping`` decide when partitions move, and ``rooms`` says whether the new
  owners have room for them.
- ``fences`` and ``ring_level`` (with ``known_releases``) each change one field of the record.
"""
