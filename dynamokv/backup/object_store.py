"""S3-compatible object stores as backup targets, through the library obstore.

Rules:
    - Credentials, region and endpoint come from the usual ``AWS_...`` variables, and never from the
      URL. A URL is printed in logs and seen in lists of processes.
    - An object appears whole when its upload has ended, so it needs no temporary name.
    - Only list, get, put and delete of single objects are used. Not every store has bulk deletes or
      multipart uploads.
    - A request is retried with exponential backoff while the store is throttling or failing. A
      failed connection is retried only if the store has answered before, so that a wrong endpoint
      is reported at once.
    - obstore refuses a whole listing for one key that is no valid path, such as ``notes//a``. The
      folders of backups are then listed one by one.
    - Errors name the bucket, the HTTP status and the store's error code. The text of the library,
      which may have headers of the request, stays in the cause.
"""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, Final, TypeVar

from dynamokv.backup.folders import BACKUP_NAME, AccessDenied
from dynamokv.errors import BackupError, UsageError

T = TypeVar("T")

TIMEOUT: Final = "5 minutes"
"""Of one request: 32 MiB at a megabit a second."""

PAUSES_SECONDS: Final = (0.25, 0.5, 1, 2, 4, *[8] * 15)
"""Before each retry of a request: two minutes in all, as for requests to the ring."""

QUICK_RETRIES: Final = 2
"""Retries that obstore makes itself, within a second. They also cover requests for credentials."""

_URL: Final = re.compile(
    r"s3://([A-Za-z0-9][A-Za-z0-9.-]+[A-Za-z0-9])(?:/([^?#]*))?", re.IGNORECASE
)
_ENDPOINT: Final = re.compile(r"https?://[^\s/]\S*", re.IGNORECASE)
_ENDPOINT_VARIABLES: Final = ("AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT")
_STATUS: Final = re.compile(r"status code: (\d{3})")
_CODE: Final = re.compile(r"<Code>([\w.]{1,64})</Code>")
_KEY: Final = re.compile(r'Path "(.*?)"')

_BUSY_STATUSES: Final = ("408", "429", "500", "502", "503", "504")
_BUSY_CODES: Final = ("RequestTimeout", "OperationAborted", "SlowDown")

_CHECK_ALL: Final = (
    "check the bucket, the network, and the variables AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, "
    "AWS_REGION and AWS_ENDPOINT_URL"
)
_CURES: Final = {
    "NoSuchBucket": "create the bucket, or correct its name",
    "NoSuchKey": "the object was deleted; use another backup",
    "AccessDenied": "allow these credentials to list, get, put and delete objects there",
    "InvalidObjectState": "the object is archived; restore it from its storage class first",
}


class _InvalidKey(BackupError):
    """A listing has met a key that obstore cannot represent."""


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
        for variable in _ENDPOINT_VARIABLES:
            # obstore panics at the first request to such an endpoint.
            if (endpoint := os.environ.get(variable)) and not _ENDPOINT.fullmatch(endpoint):
                raise UsageError(
                    f"{variable} must be a URL without blanks, such as https://HOST:PORT or "
                    "http://HOST:PORT"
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
        self._has_answered = False
        # The endpoints of AWS have encryption. One that the user has set may do without.
        options: Any = {"allow_http": True, "timeout": TIMEOUT}
        try:
            self._store = S3Store(
                found[1],
                prefix=(found[2] or "").strip("/") or None,
                client_options=options,
                retry_config={"max_retries": QUICK_RETRIES},
                disable_bulk_delete=True,
            )
        except Exception as error:  # obstore raises its own errors, and built-in ones
            raise self._explained("cannot be used", error) from error

    def names(self) -> dict[str, int]:
        """See ``Target``."""
        try:
            objects = self._below(None)
        except _InvalidKey:
            objects = list(self._by_folder(None))
        return {meta["path"]: meta["size"] for meta in objects}

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """See ``Target``."""

        def get() -> bytes:
            if size is None:
                return bytes(self._library.get(self._store, name).bytes())[offset:]
            return bytes(self._library.get_range(self._store, name, start=offset, length=size))

        return self._request(f"has no readable file {name}", get)

    def write(self, name: str, data: bytes) -> None:
        """See ``Target``."""
        self._request(
            "cannot be written",
            lambda: self._library.put(self._store, name, data, use_multipart=False),
        )

    def delete(self, name: str) -> None:
        """See ``Target``."""

        def delete() -> None:
            with suppress(FileNotFoundError):
                self._library.delete(self._store, name)

        self._request(f"cannot delete {name}", delete)

    def close(self) -> None:
        """See ``Target``."""

    def _below(self, folder: str | None, after: str | None = None) -> list[Any]:
        """The objects of backups in a folder, at any depth, whose keys sort behind ``after``."""

        def collect() -> list[Any]:
            pages = self._library.list(self._store, folder, offset=after, chunk_size=1000)
            return [it for it in chain.from_iterable(pages) if BACKUP_NAME.match(it["path"])]

        return self._request("cannot be listed", collect)

    def _by_folder(self, folder: str | None) -> Iterator[Any]:
        """The objects of one backup, or of all, without a look into other folders."""
        try:
            found = self._request(
                "cannot be listed", lambda: self._library.list_with_delimiter(self._store, folder)
            )
        except _InvalidKey:
            # The folder has a part named "", "." or "..". These sort before all names of backups.
            yield from self._below(folder, after=f"{folder}/0" if folder else "0")
            return
        if folder:
            yield from found["objects"]
            return
        for backup in filter(BACKUP_NAME.fullmatch, found["common_prefixes"]):
            yield from self._by_folder(backup)

    def _request(self, failure: str, send: Callable[[], T]) -> T:
        """The result of a request, which has to be repeatable."""
        pauses = iter(PAUSES_SECONDS)
        while True:
            try:
                result = send()
            except Exception as error:  # as above
                pause = next(pauses, None) if self._may_pass(error) else None
                if pause is None:
                    raise self._explained(failure, error) from error
                time.sleep(pause)
            else:
                self._has_answered = True
                return result

    def _may_pass(self, error: Exception) -> bool:
        """Whether a later attempt may succeed."""
        return _is_busy(error) or (self._has_answered and "HTTP error" in str(error))

    def _explained(self, failure: str, error: Exception) -> BackupError:
        start = f"{self._url} {failure}"
        status = _found(_STATUS, error)
        code = _found(_CODE, error)
        if isinstance(error, self._library.exceptions.InvalidPathError):
            return _InvalidKey(
                f"{start}, because the key {_found(_KEY, error)!r} is no valid path: rename that "
                "object, or give the backups a path of their own"
            )
        if not status:
            reason = "no answer" if "HTTP error" in str(error) else type(error).__name__
            return BackupError(f"{start} ({reason}): {_CHECK_ALL}")
        kind = AccessDenied if code in ("AccessDenied", "InvalidObjectState") else BackupError
        cure = _CURES.get(code, _CHECK_ALL)
        if _is_busy(error):
            cure = "the store was busy or failing for two minutes; try again later"
        return kind(f"{start} ({f'HTTP {status} {code}'.strip()}): {cure}")


def _is_busy(error: Exception) -> bool:
    return _found(_STATUS, error) in _BUSY_STATUSES or _found(_CODE, error) in _BUSY_CODES


def _found(pattern: re.Pattern[str], error: Exception) -> str:
    """A part of the error's text, which is the only place where obstore gives it."""
    found = pattern.search(str(error))
    return found[1] if found else ""
