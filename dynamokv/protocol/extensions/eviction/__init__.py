"""Eviction: a member near its bound removes expired values, then the least useful of those
that are marked (``wire/stored/evictable.py``).

- ``use_times`` notes the reads of each key, and ``candidates`` says what may be removed.
- ``sampling`` finds candidates, ``policy`` ranks them, ``evictor`` decides when and how many go.
- ``removal`` takes them from all owners.
- ``backpressure`` lets writes wait for the room, and ``oversize`` finds those that cannot fit.
- ``expiry_sweep`` frees expired values while a member is away, also far from a bound.
- ``dispatch`` connects these with the node.

Rules:
    - Each member keeps its own bound, and needs no leader for that. An eviction is a replicated
      write, so the smallest owner of a key decides for all.
    - A removal names the version that was judged. A value that is written meanwhile stays.
    - What remains is a tombstone, which is collected like any other. Until then it keeps replicas,
      hints and copies from bringing back the value, or an older one.
"""
