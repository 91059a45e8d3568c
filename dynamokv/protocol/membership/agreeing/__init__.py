"""Agreement on the ring record.

- ``changes`` proposes the next record. The voters choose it: ``paxos`` is the consensus, and
  ``ballots`` carries it out. ``recovery`` forces a record if most voters are lost.
- ``topology_gossip`` spreads records, also to ``former_members``.
- ``progress`` and ``move_rate`` say how far a change has come.
"""
