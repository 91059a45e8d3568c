"""``dynamokv.backup.exchange.redis_moves``, for the pickles of release 0.8."""

from dynamokv.import_export.redis.redis_moves import Moved
