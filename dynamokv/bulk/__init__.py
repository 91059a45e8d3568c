"""The code that backups, restores, exports and imports share. It reads or writes all keys of a ring
through client requests."""
