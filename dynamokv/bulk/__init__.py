"""Reads and writes of all keys of a ring, by client requests: what backups, restores, exports and
imports share."""
