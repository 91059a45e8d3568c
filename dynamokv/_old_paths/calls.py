"""``dynamokv.api.calls``, for the pickles of release 0.8."""

from dynamokv.api.plumbing.calls import Lookups, Scope, _without_handle
