"""Fault injection in the manner of Jepsen: real processes, judged by what their callers saw.

``run`` starts a ``ring`` of processes on ``machines``, and disturbs it with ``faults``. Each
``process`` runs all ``workloads`` through the public API, and writes down its ``history``. Each
workload then checks its part of that history. ``docs/internals/fault-tests.md`` is the manual.

Nothing is imported here: a process sets its clock before it imports dynamokv.
"""
