"""Introspection of a ring: ``explain`` of handles, and what ``buckets`` and ``top`` print."""
