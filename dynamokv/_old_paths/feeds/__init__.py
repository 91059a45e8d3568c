"""``dynamokv.api.feeds``, for the pickles of release 0.8."""
