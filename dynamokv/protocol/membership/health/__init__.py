"""Health: what a member says of itself and of its ring.

``judgement`` makes the health check that ``/readyz`` and ``status --check`` report. ``health_log``
logs when faults begin and end. Three modules make texts for operators: ``readiness`` says what a
starting process waits for, ``alerts`` says what the ring lacks, and ``regions`` describes the state
of each region. ``fault_reports`` tells all members of the faults that only one of them can see.
"""
