"""The operating system: members and clients need POSIX, but every module can be imported anywhere.

pytest imports the package wherever it is installed, and an application imports it in tests that
never open a ring. So the modules that Windows lacks are imported from here, and used only in
functions.
"""

from __future__ import annotations

import os

from dynamokv.errors import ConfigError

__all__ = ["IS_POSIX", "fcntl", "pwd", "require_posix", "resource"]

try:
    import fcntl
    import pwd
    import resource
except ImportError:
    fcntl = pwd = resource = None  # type: ignore[assignment]
    IS_POSIX = False
else:
    IS_POSIX = hasattr(os, "register_at_fork")


def require_posix() -> None:
    """Raise ``ConfigError`` on a system that can run no member or client."""
    if not IS_POSIX:
        raise ConfigError(
            "members and clients of dynamokv need a POSIX system, such as Linux: on Windows, run "
            "the application in WSL 2 or in a Linux container"
        )
