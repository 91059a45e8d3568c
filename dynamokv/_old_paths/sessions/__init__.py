"""``dynamokv.api.sessions``, for the pickles of release 0.8."""
