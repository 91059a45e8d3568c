"""``dynamokv.api.sessions.application_loop``, for the pickles of release 0.8."""

from dynamokv.api.plumbing.sessions.application_loop import LoopStopped
