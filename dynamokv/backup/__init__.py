"""Backup, restore, export and import of all keys of a ring.

These functions use ordinary client requests. So a backup does not depend on the number of members,
on their storage engines, or on their disks.
"""

from dynamokv.backup.creation import Progress, Summary, create
from dynamokv.backup.exchange import (
    FORMATS,
    IMPORT_FORMATS,
    Copied,
    export_to,
    import_from,
    import_redis,
)
from dynamokv.backup.restoration import Found, Restored, find, restore, verify

__all__ = [
    "FORMATS",
    "IMPORT_FORMATS",
    "Copied",
    "Found",
    "Progress",
    "Restored",
    "Summary",
    "create",
    "export_to",
    "find",
    "import_from",
    "import_redis",
    "restore",
    "verify",
]
