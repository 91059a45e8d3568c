"""Replica recovery: a member that may have lost acknowledged writes counts in no quorum until it
has caught up. Until then, ``status()`` and the log call it *in doubt*.

Any two quorums share a member, and that member is trusted to remember the writes that it has
acknowledged. If it has forgotten a write, it forms a majority with an owner that missed the write:
a read goes back in time, or a lock gets a second holder. So the member *abstains*, which means that
it takes part in no quorum, until it has fetched what each other owner holds. If most owners are
damaged, they may all lack a write, and abstain until an operator accepts that loss.

Recovery begins when the store reports damage, or in one of these modules:

- ``stale_disk`` detects a start from an older copy of the data directory, by the counters of
  ``high_water``.
- ``survivors`` notices that the ring has given up most of a partition's other owners.

Then ``abstention`` refuses requests, until ``catching_up`` ends the recovery.

Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.
"""
