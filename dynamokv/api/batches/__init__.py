"""Batches: many ordinary keys in one call, with a result for each key."""
