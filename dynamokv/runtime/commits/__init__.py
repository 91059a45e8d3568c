"""Group commit: the way of writes and of streamed tables from the core to the storage engine."""
