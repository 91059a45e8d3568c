"""Sets that merge concurrent changes: ``kv.sets(name)``."""
