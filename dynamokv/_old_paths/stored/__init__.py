"""``dynamokv.wire.stored``, for the pickles of release 0.8."""
