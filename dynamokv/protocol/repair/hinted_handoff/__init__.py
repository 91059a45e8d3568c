"""Hinted handoff: another member keeps the writes that an owner missed, and delivers them when the
owner is up again.

- ``replica/hint_store.py`` keeps the hints of this node and counts them.
- ``delivery`` selects fallback replicas, accepts hints from coordinators, and delivers them.
"""
