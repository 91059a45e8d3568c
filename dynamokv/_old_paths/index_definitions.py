"""``dynamokv.api.atomic.index_definitions``, for the pickles of release 0.8."""

from dynamokv.api.indexes.index_definitions import Index
