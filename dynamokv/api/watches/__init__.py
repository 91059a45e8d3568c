"""Watches: ``kv.wait`` and ``kv.watch`` follow the changes of one key."""
