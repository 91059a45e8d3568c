"""Ordered buckets."""
