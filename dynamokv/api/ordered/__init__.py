"""Ordered buckets: the keys under one partition key, sorted by their bytes."""
