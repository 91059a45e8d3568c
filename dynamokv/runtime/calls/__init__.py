"""The calls of this process on their way to the core: queued, batched, awaited and observed."""
