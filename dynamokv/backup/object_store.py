"""S3-compatible object stores as backup targets, through the library obstore.

Rules:
    - Credentials, region and endpoint come from the usual ``AWS_...`` variables, and never from the
      URL. A URL is printed in logs and seen in lists of processes.
    - An object appears whole when its upload has ended, so it needs no temporary name.
    - Errors name the bucket and the object. The text of the library, which may have headers of the
      request, stays in the cause.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final

from dynamokv.errors import BackupError, UsageError

TIMEOUT: Final = "5 minutes"
"""Of one request: 32 MiB at a megabit a second."""

_URL: Final = re.compile(
    r"s3://([A-Za-z0-9][A-Za-z0-9.-]+[A-Za-z0-9])(?:/([^?#]*))?", re.IGNORECASE
)


class ObjectStoreTarget:
    """A bucket, or a path in it. See ``Target``."""

    def __init__(self, url: str) -> None:
        found = _URL.fullmatch(url)
        if found is None:
            # The text may hold a key or a password.
            raise UsageError(
                "invalid object store URL: use s3://BUCKET/PATH, and put the credentials in "
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            )
        try:
            import obstore
            from obstore.store import S3Store
        except ImportError:
            raise UsageError(
                "backups to an object store need the package obstore: pip install 'dynamokv[s3]'"
            ) from None
        self._url = url.rstrip("/")
        self._library: Any = obstore
        # The endpoints of AWS have encryption. One that the user has set may do without.
        options: Any = {"allow_http": True, "timeout": TIMEOUT}
        with self._explained("cannot be used"):
            prefix = (found[2] or "").strip("/") or None
            self._store = S3Store(found[1], prefix=prefix, client_options=options)

    def names(self) -> dict[str, int]:
        """See ``Target``."""
        with self._explained("cannot be listed"):
            pages = self._library.list(self._store, chunk_size=1000)
            return {meta["path"]: meta["size"] for page in pages for meta in page}

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """See ``Target``."""
        with self._explained(f"has no readable file {name}"):
            if size is None:
                return bytes(self._library.get(self._store, name).bytes())[offset:]
            return bytes(self._library.get_range(self._store, name, start=offset, length=size))

    def write(self, name: str, data: bytes) -> None:
        """See ``Target``."""
        with self._explained("cannot be written"):
            self._library.put(self._store, name, data)

    def delete(self, name: str) -> None:
        """See ``Target``."""
        with self._explained("cannot be written"):
            try:
                self._library.delete(self._store, name)
            except FileNotFoundError:
                return

    def close(self) -> None:
        """See ``Target``."""

    @contextmanager
    def _explained(self, what: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # obstore raises its own errors, and some of the library's
            kind = type(error).__name__
            raise BackupError(
                f"{self._url} {what} ({kind}): check the bucket, the network, and the variables "
                "AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL"
            ) from error
