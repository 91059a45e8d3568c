"""Cluster membership: how a process joins the ring, keeps its place, and leaves it.

``lifecycle`` drives the rest:

- ``founding`` creates the first record of a ring, and ``joining`` finds one by its ``seeds``.
- ``join_server`` answers join requests, and ``address_change`` is for members that moved.
- ``address_check`` finds addresses that nobody reaches, and ``seed_check`` seeds of another ring.
- ``changes`` proposes the next record. The voters choose it: ``paxos`` is the consensus, and
  ``ballots`` carries it out.
- ``topology_gossip`` spreads records, and ``request_gate`` refuses requests of earlier owners.
- ``management`` serves the calls of operators. ``recovery`` removes lost members, and
  ``departures`` distinguishes members that have exited from silent ones.
- ``removals`` decides when a member that stays away is removed.
- ``own_rows`` repairs damage in the member's own rows, and ``shutdown`` ends a run cleanly.
- ``progress``, ``readiness`` and ``alerts`` explain what changes and processes wait for.
"""
