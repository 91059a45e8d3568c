"""What a member knows of its own store. ``NodeState`` keeps it, for all mechanisms.

- ``trees`` keeps one Merkle tree for each owned partition.
- ``damage`` tracks partitions with quarantined ranges until the other owners have restored them.
- ``doubt`` keeps the partitions that may lack writes, and ``horizons`` their deletion horizons.
- ``terms`` keeps the promises for atomic keys, and ``hint_store`` the hints for other members.
"""
