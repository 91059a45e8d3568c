"""What this Django process is doing: running tests, a migration, or another command."""

from __future__ import annotations

import os
import sys
from functools import cache
from pathlib import PurePath
from traceback import walk_stack
from typing import Final

from django.apps import apps
from django.conf import settings

COMMAND_LINES: Final = frozenset({"manage.py", "manage", "django-admin", "django-admin.py"})


def command() -> str | None:
    """The management command that this process was started for, if any."""
    return sys.argv[1] if len(sys.argv) > 1 and _runs_commands(sys.argv[0]) else None


@cache  # every call of a cache asks
def _runs_commands(program: str) -> bool:
    path = PurePath(program)
    return path.name in COMMAND_LINES or path.parts[-2:] == ("django", "__main__.py")


def runs_tests() -> bool:
    """Whether this process runs Django tests. The answer must be known before any application is
    loaded, because ``ready()`` and the imports of test modules may use the cache already."""
    if command() in ("test", "testserver"):
        return True
    if "pytest_django.plugin" in sys.modules and settings.configured:
        return True
    # Every other runner calls Django's setup_test_environment(), which leaves this mark.
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")


def migrates() -> bool:
    """Whether the caller runs within ``migrate``, also by ``call_command``."""
    return command() == "migrate" or _is_within("django.core.management.commands.migrate")


def may_run_member() -> bool:
    """Whether a use of the cache starts the member, although ``start`` was not called yet."""
    if command() == "runserver":
        # Its first process only restarts the second one, which serves.
        return os.environ.get("RUN_MAIN") == "true" or "--noreload" in sys.argv
    if command() is not None:
        return False
    # Without the entry in INSTALLED_APPS, nothing calls ``start``. With it, a server may use the
    # cache earlier, while its applications are loaded.
    return "dynamokv" not in apps.app_configs or _is_within("django.core.wsgi", "django.core.asgi")


def lacks_entry() -> bool:
    """Whether the project is known to lack the entry of ``INSTALLED_APPS`` that calls ``start``."""
    return bool(apps.apps_ready) and "dynamokv" not in apps.app_configs


def _is_within(*modules: str) -> bool:
    """Whether a function of one of these modules is among the callers."""
    frames = walk_stack(sys._getframe())
    return any(frame.f_globals.get("__name__") in modules for frame, _ in frames)
