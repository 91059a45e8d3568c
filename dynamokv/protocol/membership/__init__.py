"""Cluster membership: how a process joins the ring, keeps its place, and leaves it.

It knows the topology and its changes, identities, and connections. It must not know client
requests, or how the data of a partition is copied.

``lifecycle`` drives the rest:

- ``founding`` creates the first record of a ring, and ``joining`` finds one by its ``seeds``.
- ``places`` answers those who ask for a place, and ``address_change`` is for members that moved.
- ``changes`` proposes the next record. The voters choose it: ``register`` is the consensus, and
  ``ballots`` carries it out.
- ``topology_gossip`` spreads records, and ``request_versions`` refuses requests of earlier owners.
- ``management`` serves the calls of operators. ``recovery`` is for rings that lost most voters, and
  ``voted_recovery`` for the others. ``departures`` tells members that ended from silent ones.
- ``identity_rows`` keeps the identity of this run durable, and ``shutdown`` ends the run.
- ``progress``, ``readiness`` and ``alerts`` explain what changes and processes wait for.
"""
