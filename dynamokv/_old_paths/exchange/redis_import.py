"""``dynamokv.backup.exchange.redis_import``, for the pickles of release 0.8."""

from dynamokv.import_export.redis.redis_import import Copied
