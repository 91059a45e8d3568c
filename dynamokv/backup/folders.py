"""The pattern of a backup folder's name, and the errors for files that cannot be read.

They are the same for both kinds of *target*, the directory or object store that holds backups.
"""

from __future__ import annotations

import re
from typing import Final

from dynamokv.errors import BackupError

BACKUP_NAME: Final = re.compile(r"\d{8}T\d{6}Z", re.ASCII)


class AccessDenied(BackupError):
    """This user, or these credentials, may not use a file of the target."""


class Archived(AccessDenied):
    """An object is in a storage class such as Glacier, and has to be thawed before it is read."""
