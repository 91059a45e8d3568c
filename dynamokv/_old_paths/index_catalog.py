"""``dynamokv.api.atomic.index_catalog``, for the pickles of release 0.8."""

from dynamokv.api.indexes.index_catalog import StoredIndex
