"""Eviction for caches: a member whose store is near its *bound*, or size limit, removes expired
values, and then the least useful of those that the application has *marked* as evictable.

- ``use_times`` notes the reads of each key, and ``candidates`` says what may be removed.
- ``sampling`` finds candidates, ``policy`` ranks them, ``evictor`` decides when and how many go.
- ``removal`` takes them from all owners.
- ``backpressure`` lets writes wait for the room, and ``oversize`` finds those that cannot fit.
- ``expiry_sweep`` frees expired values while a member is away, also far from a bound.
- ``budget`` has the bound on a shared volume, and ``shedding`` evicts to shorten a hand-over.
- ``dispatch`` connects these with the node.

Rules:
    - Each member keeps its own bound, and needs no leader for that. An eviction is a replicated
      write, so the owner with the least room decides for all owners of a key.
    - A removal names the version that was chosen. A value that is written meanwhile stays.
    - What remains is a tombstone, which is collected like any other. Until then it keeps replicas,
      hints and copies from bringing back the value, or an older one.
"""
