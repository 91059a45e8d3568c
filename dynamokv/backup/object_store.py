"""S3-compatible object stores as backup targets, through the library obstore.

Rules:
    - Credentials, region and endpoint come from variables and profiles (``s3_settings.py``), and
      never from the URL. A URL is printed in logs and seen in lists of processes.
    - An object appears whole when its upload has ended, so it needs no temporary name.
    - Only list, get, put and delete of single objects are used. Not every store has bulk deletes or
      multipart uploads.
    - A request is retried with exponential backoff while the store is throttling or failing. A
      failed connection is retried only if the store has answered before, so that a wrong endpoint
      is reported at once.
    - obstore fails a whole listing if a single object's key is not a valid path, such as
      ``notes//a``. The folders of backups are then listed one by one.
    - Uploads get a checksum only after the store has asked for one, as a bucket with Object Lock
      does. A checksum is not sent by default, because some other stores refuse that header.
    - Each request runs on a thread of its own. obstore looks for no signals while it waits, so
      Ctrl-C would have no effect on a store that hangs.
"""

from __future__ import annotations

import asyncio
import re
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import wait
from contextlib import suppress
from datetime import timedelta
from itertools import chain
from math import inf
from typing import Any, Final

from dynamokv.backup import frames, s3_errors
from dynamokv.backup.folders import BACKUP_NAME, AccessDenied
from dynamokv.backup.s3_errors import InvalidObjectKey
from dynamokv.backup.s3_settings import store_options
from dynamokv.bulk.background import in_background
from dynamokv.errors import BackupError, UsageError
from dynamokv.util import forks
from dynamokv.util.real_time import monotonic

REUSE_DAYS: Final = 7
"""A new backup reuses no object that is older than this. Lifecycle rules and the retention of
Object Lock count from an object's upload. Without this limit, a rule that deletes old objects would
break even the latest backup.
"""

TIMEOUT: Final = "5 minutes"
"""The longest time for one request: enough for a data file of 32 MiB at a megabit a second."""

SILENCE: Final = "30 seconds"
"""How long a store may send nothing. Uploads are exempt: a store is silent until an upload ends."""

PAUSES_SECONDS: Final = (0.25, 0.5, 1, 2, 4, *[8] * 15)
"""The pause before each retry of a request: two minutes in all, as for requests to the ring. No
retry begins more than two minutes after the first failure, however long the attempts take.
"""

QUICK_RETRIES: Final = 2
QUICK_RETRY_TIME: Final = timedelta(seconds=10)
"""The retries that obstore makes itself, and the time within which it makes them. They also cover
its requests for credentials."""

LOOK_SECONDS: Final = 0.1
"""While a request waits, it checks this often whether it was interrupted."""

PROBE_SECONDS: Final = 5.0
"""The timeout of ``_has_threads``, which takes a millisecond if obstore's threads exist."""

_URL: Final = re.compile(r"s3://([A-Za-z0-9][\w.-]+[A-Za-z0-9])(?:/([^?#]*))?", re.I | re.ASCII)

_working: Final = set[forks.HomeProcess]()
"""The processes in which obstore is known to have its threads."""


class ObjectStoreTarget:
    """A bucket, or a path in it, as a ``Target``: a store of immutable files named ``BACKUP/FILE``.

    ``names`` returns the size of each file by its name, and ``is_sound`` says whether a file of
    records can be read now and is undamaged. ``interrupt`` makes the requests of all threads fail.
    """

    reuse_ms: int | None = REUSE_DAYS * 86_400_000

    def __init__(self, url: str) -> None:
        found = _URL.fullmatch(url)
        if found is None:
            # The error does not quote the URL, which may contain a key or a password.
            raise UsageError(
                "invalid object store URL: use s3://BUCKET/PATH, and put the credentials in "
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
            )
        self._url = url.rstrip("/")
        self._library = _obstore()
        bucket, path = found.groups(default="")
        self._options = store_options(bucket)
        self._options |= {"bucket": bucket, "prefix": path.strip("/") or None}
        self._has_answered = False
        self._interrupted = threading.Event()
        self._store = self._connect({"read_timeout": SILENCE})
        self._uploads = self._connect({})
        self._sends_checksums = False

    def names(self) -> dict[str, int]:
        """See ``Target``."""
        try:
            objects = self._below(None)
        except InvalidObjectKey:
            objects = list(self._by_folder(None))
        return {meta["path"]: meta["size"] for meta in objects}

    def read(self, name: str, offset: int = 0, size: int | None = None) -> bytes:
        """See ``Target``."""

        def get() -> bytes:
            if size is None:
                return bytes(self._library.get(self._store, name).bytes())[offset:]
            return bytes(self._library.get_range(self._store, name, start=offset, length=size))

        return self._request(f"has no readable file {name}", get)

    def is_sound(self, name: str) -> bool:
        """See ``Target``. The store checks its objects itself, so only the header is read."""
        try:
            header = self.read(name, 0, frames.HEADER_BYTES)
            frames.check_header(header, frames.BackupFileKind.DATA)
        except AccessDenied, ValueError:
            return False
        return True

    def write(self, name: str, data: bytes) -> None:
        """See ``Target``."""

        def put() -> None:
            try:
                self._library.put(self._uploads, name, data, use_multipart=False)
            except Exception as error:  # obstore raises its own errors, and built-in ones
                if self._sends_checksums or not s3_errors.wants_checksum(error):
                    raise
                self._sends_checksums = True
                self._uploads = self._connect({}, checksum_algorithm="sha256")
                put()

        self._request("cannot be written", put)

    def delete(self, name: str) -> None:
        """See ``Target``."""

        def delete() -> None:
            with suppress(FileNotFoundError):
                self._library.delete(self._store, name)

        self._request(f"cannot delete {name}", delete)

    def interrupt(self) -> None:
        """See ``Target``."""
        self._interrupted.set()

    def close(self) -> None:
        """See ``Target``."""

    def _connect(self, client: dict[str, Any], **config: Any) -> Any:
        # The endpoints of AWS use HTTPS. ``allow_http`` is for an endpoint that the user has set.
        client = self._options["client_options"] | {"allow_http": True, "timeout": TIMEOUT} | client
        try:
            return self._library.store.S3Store(
                **self._options | config | {"client_options": client},
                retry_config={"max_retries": QUICK_RETRIES, "retry_timeout": QUICK_RETRY_TIME},
                disable_bulk_delete=True,
            )
        except Exception as error:  # obstore raises its own errors, and built-in ones
            raise s3_errors.explained(f"{self._url} cannot be used", error) from error

    def _below(self, folder: str | None, after: str | None = None) -> list[Any]:
        """The objects of backups in a folder, at any depth, whose keys sort behind ``after``."""

        def collect() -> list[Any]:
            pages = self._library.list(self._store, folder, offset=after, chunk_size=1000)
            return [it for it in chain.from_iterable(pages) if BACKUP_NAME.match(it["path"])]

        return self._request("cannot be listed", collect)

    def _by_folder(self, folder: str | None) -> Iterator[Any]:
        """List the objects of the backup ``folder``, or of all backups if it is None. Folders that
        are not named like backups are not entered.
        """
        try:
            found = self._request(
                "cannot be listed", lambda: self._library.list_with_delimiter(self._store, folder)
            )
        except InvalidObjectKey:
            # A key in this folder has a path component "", "." or "..". Such keys sort before the
            # names of backups, which begin with a digit. So start the listing at "0".
            yield from self._below(folder, after=f"{folder}/0" if folder else "0")
            return
        if folder:
            yield from found["objects"]
            return
        for backup in filter(BACKUP_NAME.fullmatch, found["common_prefixes"]):
            yield from self._by_folder(backup)

    def _request[T](self, failure: str, send: Callable[[], T]) -> T:
        """The result of ``send``, which is retried, and so has to be repeatable. ``failure``
        follows the URL in the error's message, as in "cannot be listed"."""
        pauses = iter(PAUSES_SECONDS)
        until = inf
        while not self._interrupted.is_set():
            attempt = in_background(send)
            while not (attempt.done() or self._interrupted.is_set()):
                wait([attempt], LOOK_SECONDS)
            if not attempt.done():
                break
            # The error may also be a panic of obstore, which is not a subclass of ``Exception``.
            if (error := attempt.exception()) is None:
                self._has_answered = True
                return attempt.result()
            until = min(until, monotonic() + sum(PAUSES_SECONDS))
            pause = next(pauses, None) if self._may_pass(error) else None
            if pause is None or monotonic() > until:
                raise s3_errors.explained(f"{self._url} {failure}", error) from error
            self._pause(pause)
        raise BackupError(f"{self._url} {failure}, because the backup was interrupted")

    def _pause(self, seconds: float) -> None:
        self._interrupted.wait(seconds)

    def _may_pass(self, error: BaseException) -> bool:
        """Whether a later attempt may succeed."""
        return s3_errors.is_busy(error) or (self._has_answered and s3_errors.is_unanswered(error))


def _obstore() -> Any:
    """The library, if it works in this process. Raises ``UsageError``."""
    may_be_inherited = "obstore" in sys.modules and forks.origin() not in _working
    try:
        import obstore.store
    except ImportError:
        raise UsageError(
            "backups to an object store need the package obstore: pip install 'dynamokv[s3]'"
        ) from None
    if may_be_inherited and not in_background(lambda: asyncio.run(_has_threads(obstore))).result():
        raise UsageError(
            "object stores cannot be used in a forked process whose parent has used one, because a "
            "fork does not copy the threads of obstore: use them only after the fork, or run "
            "`python -m dynamokv` as a subprocess"
        )
    _working.add(forks.origin())
    return obstore


async def _has_threads(obstore: Any) -> bool:
    """Whether obstore's threads exist in this process, found out by a write to memory.

    obstore starts its threads once, at its first request, which the application itself may have
    made before a fork. Without the threads, every request would hang, even one with a timeout.
    """
    try:
        await asyncio.wait_for(
            obstore.put_async(obstore.store.MemoryStore(), "a", b""), PROBE_SECONDS
        )
    except TimeoutError:
        return False
    return True
