"""Cluster membership: how a process joins the ring, keeps its place, and leaves it.

``lifecycle`` drives five groups of modules:

- ``joining`` decides which ring a process belongs to, and gets it a place there.
- ``agreeing`` chooses each record of the ring by Paxos, and spreads it.
- ``leaving`` takes members out of the ring, whether they stop in order or stay away.
- ``failure_detector`` finds out which members are up, slow or down.
- ``health`` explains to operators and load balancers what a member lacks or waits for.

Beside them, ``management`` serves the calls of operators, and ``request_gate`` refuses requests
that were sent under an outdated topology. ``identity_row`` stores who the member is, and
``own_rows`` repairs the rows in which a member stores its own state.
"""
