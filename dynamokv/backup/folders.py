"""The folders of backups, on every target: their names, and the error for those of other users."""

from __future__ import annotations

import re
from typing import Final

from dynamokv.errors import BackupError

BACKUP_NAME: Final = re.compile(r"\d{8}T\d{6}Z", re.ASCII)


class AccessDenied(BackupError):
    """This user, or these credentials, may not use a file of the target."""
