"""Backup, restore, export and import of all keys of a ring.

These functions use ordinary client requests. So a backup does not depend on the number of members,
on their storage engines, or on their disks.
"""

from dynamokv.backup.creation import Progress, Summary, create
from dynamokv.backup.exchange import (
    ADAPTERS,
    FORMATS,
    IMPORT_FORMATS,
    Copied,
    Moved,
    export_for,
    export_to,
    import_for,
    import_from,
    import_redis,
    preview,
)
from dynamokv.backup.restoration import Found, Restored, find, restore, verify

__all__ = [
    "ADAPTERS",
    "FORMATS",
    "IMPORT_FORMATS",
    "Copied",
    "Found",
    "Moved",
    "Progress",
    "Restored",
    "Summary",
    "create",
    "export_for",
    "export_to",
    "find",
    "import_for",
    "import_from",
    "import_redis",
    "preview",
    "restore",
    "verify",
]
