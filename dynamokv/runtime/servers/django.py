"""Recognises a process of Django's command line, and the reloader of its development server."""

from __future__ import annotations

import os
import sys
from functools import cache
from pathlib import PurePath
from typing import Final

COMMAND_LINES: Final = frozenset({"manage.py", "manage", "django-admin", "django-admin.py"})


def command() -> str | None:
    """The management command that this process was started for, if any."""
    return sys.argv[1] if len(sys.argv) > 1 and _runs_commands(sys.argv[0]) else None


def is_reloader() -> bool:
    """Whether this is the parent process of ``runserver``, which serves nothing, and only restarts
    its child when the code changes."""
    serves = os.environ.get("RUN_MAIN") == "true" or "--noreload" in sys.argv
    return command() == "runserver" and not serves


@cache  # Django's cache backend may call ``command`` for each of its operations
def _runs_commands(program: str) -> bool:
    path = PurePath(program)
    return path.name in COMMAND_LINES or path.parts[-2:] == ("django", "__main__.py")
