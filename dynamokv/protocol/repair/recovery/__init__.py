"""Doubt: a member that may have lost what it acknowledged counts in no quorum until it has caught
up.

Two quorums share a member, and that member is trusted to remember. If it has forgotten a write, it
forms a majority with an owner that missed the write: a read goes back in time, or a lock gets a
second holder. So the member abstains until it has fetched what each other owner holds.

``replica/doubt.py`` keeps the partitions in doubt, ``abstention`` refuses requests for them, and
``catching_up`` ends the doubt. The store reports its own damage. It cannot know that it is an
older copy of itself, so other members remember enough to tell it (``witnesses``). Owners are also
in doubt when the ring gives up most of the others (``survivors``).

Source: Alagappan et al., "Protocol-Aware Recovery for Consensus-Based Storage", FAST 2018.
"""
