"""Atomic buckets: linearizable keys, for counters and compare-and-set."""

__path__.append(__path__[0] + "/../../_old_paths")  # for the pickles of release 0.8
