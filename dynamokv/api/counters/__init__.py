"""Counters that merge, as returned by ``kv.counters(name)``."""
