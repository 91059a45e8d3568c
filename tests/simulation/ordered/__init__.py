"""Ordered buckets and counters under faults, judged only by what their callers see.

``run`` injects the faults, and ``users`` makes the calls, which ``callers`` runs concurrently.
``promises`` compares each range with a sorted dictionary, and each count with a log of increments.
"""
