"""Export and import: one entry for each value, for people and for other systems.

``entries`` converts between rows and entries. The readers turn the bytes of ``file_input`` into
entries, and ``imports`` and ``redis_import`` write them to a ring. ``redis_moves`` copies the keys
of an adapter from Redis and back, by their ``layouts``. ``tables`` makes entries of the rows of
other stores. ``advice`` writes the options that errors name.
"""

from dynamokv.backup.exchange.exports import FORMATS, export_to
from dynamokv.backup.exchange.imports import IMPORT_FORMATS, import_from, preview
from dynamokv.backup.exchange.redis_import import Copied, import_redis
from dynamokv.backup.exchange.redis_moves import ADAPTERS, Moved, export_for, import_for

__all__ = [
    "ADAPTERS",
    "FORMATS",
    "IMPORT_FORMATS",
    "Copied",
    "Moved",
    "export_for",
    "export_to",
    "import_for",
    "import_from",
    "import_redis",
    "preview",
]
