"""``dynamokv.api.atomic.index_checks``, for the pickles of release 0.8."""

from dynamokv.api.indexes.index_checks import IndexReport
