"""Export and import: one entry for each key, for people and for other systems.

``entries`` converts between rows and entries. The readers turn the bytes of ``streams`` into
entries, and ``imports`` and ``redis_import`` write them to a ring.
"""

from dynamokv.backup.exchange.exports import FORMATS, export_to
from dynamokv.backup.exchange.imports import IMPORT_FORMATS, import_from
from dynamokv.backup.exchange.redis_import import Copied, import_redis

__all__ = ["FORMATS", "IMPORT_FORMATS", "Copied", "export_to", "import_from", "import_redis"]
