"""Atomic buckets: linearizable keys, for counters and compare-and-set."""
