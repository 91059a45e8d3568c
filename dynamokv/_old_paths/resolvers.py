"""``dynamokv.api.resolvers``, for the pickles of release 0.8."""

from dynamokv.api.siblings.resolvers import keep_all, latest, merge, union
