"""Backup, restore, export and import of all keys of a ring.

These functions use ordinary client requests. So a backup does not depend on the number of members,
on their storage engines, or on their disks.
"""

from dynamokv.backup.creation import Summary, create
from dynamokv.backup.inspection import Found, find, verify
from dynamokv.backup.restoration import RestoreReport, restore
from dynamokv.backup.saved import SavedBucket, SavedRing, read
from dynamokv.backup.saved_export import export_backup
from dynamokv.bulk.changes import ChangedKey
from dynamokv.bulk.progress import Progress, Restored
from dynamokv.import_export.exports import FORMATS, export_to
from dynamokv.import_export.imports import IMPORT_FORMATS, import_from, preview
from dynamokv.import_export.redis.redis_import import Copied, import_redis
from dynamokv.import_export.redis.redis_moves import ADAPTERS, Moved, export_for, import_for

__all__ = [
    "ADAPTERS",
    "FORMATS",
    "IMPORT_FORMATS",
    "ChangedKey",
    "Copied",
    "Found",
    "Moved",
    "Progress",
    "RestoreReport",
    "Restored",
    "SavedBucket",
    "SavedRing",
    "Summary",
    "create",
    "export_backup",
    "export_for",
    "export_to",
    "find",
    "import_for",
    "import_from",
    "import_redis",
    "preview",
    "read",
    "restore",
    "verify",
]
