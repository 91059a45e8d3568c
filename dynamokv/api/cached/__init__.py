"""``@bucket.cached``: memoization in the ring, with one computation for concurrent misses."""
