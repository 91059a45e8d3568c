"""Health: what a member says of itself and of its ring.

``judgement`` is behind ``/readyz`` and ``status --check``, and ``health_log`` logs its changes.
``readiness`` and ``alerts`` word what a process waits for, and what the ring lacks.
``regions`` does both for each region. ``fault_reports`` tells all members of the faults that only
one of them can see.
"""
