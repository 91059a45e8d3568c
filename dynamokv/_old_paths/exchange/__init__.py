"""``dynamokv.backup.exchange``, for the pickles of release 0.8."""
