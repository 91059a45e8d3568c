"""Local copies: a ``get`` of a bucket with ``max_stale`` is answered from this process's memory.

``copied`` has the calls, ``cache`` decides which keys have a copy and whether it is recent enough,
and ``copy`` is one key. Watches (``api/watches/``) keep the copies up to date.
"""
