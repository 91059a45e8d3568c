"""Eviction for caches: a member whose store is near its *bound*, or size limit, removes expired
values, and then the least useful of those that the application has *marked* as evictable.

- ``use_times`` notes the reads of each key, and ``candidates`` says what may be removed.
- ``sampling`` finds candidates, ``policy`` ranks them, and ``evictor`` decides when to evict, and
  how many values.
- ``removal`` deletes the chosen values at all owners.
- ``backpressure`` lets writes wait for room, and ``oversize`` finds the writes that can never fit.
- ``expiry_sweep`` frees expired values while a member is down, even if the store is far from its
  bound.
- ``budget`` computes the bound on a volume that other programs share.
- ``shedding`` evicts at a member that leaves the ring, so that it has less data to hand over.
- ``dispatch`` connects these with the node.

Rules:
    - Each member keeps its own bound, and needs no leader for that. An eviction is a replicated
      write, so the owner with the least room decides for all owners of a key.
    - A removal names the version that was chosen for eviction. If the key has been written again
      meanwhile, the new value stays.
    - An eviction leaves a tombstone, which is garbage-collected like any other. Until then, the
      tombstone keeps other replicas and hints from bringing back the value, or an older one.
"""
