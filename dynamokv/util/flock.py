"""File locking that returns False, and does not raise, if somebody else holds the lock."""

from __future__ import annotations

from dynamokv.util.system import fcntl


def try_flock(descriptor: int, operation: int) -> bool:
    """``fcntl.flock``. Returns False if ``operation`` has ``LOCK_NB``, and it would have to wait.

    Raises:
        OSError: the file cannot be locked at all, for example on a file system without locks.
    """
    try:
        fcntl.flock(descriptor, operation)
    except BlockingIOError:
        return False
    return True
