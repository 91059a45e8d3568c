"""The folders of backups, on every target: their names, and the errors of unreadable files."""

from __future__ import annotations

import re
from typing import Final

from dynamokv.errors import BackupError

BACKUP_NAME: Final = re.compile(r"\d{8}T\d{6}Z", re.ASCII)


class AccessDenied(BackupError):
    """This user, or these credentials, may not use a file of the target."""


class Archived(AccessDenied):
    """An object is in a storage class such as Glacier, and has to be thawed before it is read."""
