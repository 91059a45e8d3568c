"""Consistent hashing with fixed partitions, as in Riak: the partitions are the virtual nodes, a
planner assigns them to members, and the ring record names their owners. Pure functions."""
