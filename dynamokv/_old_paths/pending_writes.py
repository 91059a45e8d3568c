"""``dynamokv.api.pending_writes``, for the pickles of release 0.8."""

from dynamokv.api.plumbing.pending_writes import PendingWrites
