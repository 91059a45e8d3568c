"""``dynamokv.api.atomic_request``, for the pickles of release 0.8."""

from dynamokv.api.plumbing.atomic_request import FenceRefusal
