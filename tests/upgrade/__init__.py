"""Rings that mix members and clients of an earlier release with those of this checkout."""
