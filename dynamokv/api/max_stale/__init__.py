"""Local copies: a ``get`` of a bucket with ``max_stale`` is answered from this process's memory.

The module ``copied`` has the calls of such a bucket. ``cache`` decides which keys have a copy, and
whether a copy is recent enough. ``copy`` has the copy of one key. Watches (``api/watches/``) keep
the copies up to date.
"""
