"""``dynamokv.api.atomic.index_queries``, for the pickles of release 0.8."""

from dynamokv.api.indexes.index_queries import IndexMatch
