"""The bytes and the text of a file to import, read piece by piece with bounded memory.

The readers of all formats build on this. ``content_of`` turns the caller's file into a
``PeekableFile`` of decompressed bytes, and ``Text`` decodes those for the JSON and CSV readers.
``rewindable`` lets an import read ahead and start again, even in a pipe. An *entry* is one key with
its value, such as a line of JSON Lines or a row of CSV.

Rules:
    - gzip and the encoding (UTF-8, UTF-16 or UTF-32) are recognised by the first bytes, so that
      they also work in a pipe. The first bytes also reveal a file that cannot be imported, such as
      a Redis dump, and the error then says what to do instead.
    - An entry has a maximum size, which includes the blank space before it. So an endless or
      highly compressed file is refused after a few megabytes. The indentation of JSON does not
      count: it is dropped once an entry would not fit otherwise.
    - Damage is reported when the reader reaches it, so that all entries before it are imported and
      the error has the right line.
    - The caller's file is only read: it need not be seekable, and stays open.
"""

from __future__ import annotations

import codecs
import gzip
import io
import json
import re
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from tempfile import SpooledTemporaryFile
from typing import IO, Any, BinaryIO, Final

from dynamokv import limits
from dynamokv.errors import BackupError, UsageError

ENTRY_CHARACTERS_MAX: Final = 17 * limits.VALUE_BYTES_MAX
"""The largest entry, as text. An export needs up to 16 characters for a stored byte, as for each
item of ``[b"", b""]``. The rest is for the key."""

INDENTATION_MAX: Final = 256 * limits.MiB
"""The most indentation that is dropped from one entry. A DynamoDB item can have a million lines."""

CHUNK_BYTES: Final = 64 * limits.KiB

PIPE_MEMORY_BYTES: Final = limits.MiB
"""The bytes that are read ahead from a pipe stay in memory up to this size, and then go to a
temporary file. Usually only the first rows are read ahead."""

GROWTH: Final = 16
"""The factor by which the buffer grows for an entry that it does not hold yet. The entry is parsed
again each time, so the buffer should reach its maximum size in few steps."""

FAULTS: Final = (ValueError, TypeError, ArithmeticError, RecursionError)
"""What the libraries raise for entries that they cannot read, among them those nested too deep."""

type Entries = Iterator[tuple[str, Any]]
"""What a reader yields: where an entry begins in its file, and the entry."""

_HEAD_BYTES: Final = 64
_GZIP: Final = b"\x1f\x8b"
_SPACE: Final = re.compile(r"\s*")
_INDENTATION: Final = re.compile(r"\n[ \t]+")
_LINE_END: Final = re.compile(r"\r\n?|\n")

_FROM_A_SERVER: Final = (
    "which only Redis can read: start a server on it (redis-server --port 6390 --dir FOLDER {}), "
    "and import redis://127.0.0.1:6390"
)
_OTHER_FILES: Final = {
    rb"REDIS\d{4}|VALKEY\d{3}": "a Redis dump (RDB), " + _FROM_A_SERVER.format("--dbfilename NAME"),
    rb"\*\d+\r\n\$\d+\r\n|#TS:\d+\r\n|file \S+ seq \d": (
        "part of a Redis append-only file (AOF), " + _FROM_A_SERVER.format("--appendonly yes")
    ),
    rb"dynamokv[\x00-\x08]": "part of a backup: pass the backup's location to `dynamokv restore`",
    rb"PK\x03\x04": "a ZIP archive or a spreadsheet: unpack it, or save the sheet as CSV",
    rb"\xd0\xcf\x11\xe0": "an Office document: save the sheet as CSV",
    rb"\x28\xb5\x2f\xfd|\xfd7zXZ|BZh\d1AY": "compressed, but not with gzip: decompress it first",
}


class InvalidEntry(Exception):
    """An entry that cannot be imported. The text begins with its position."""


class IncompleteSource(InvalidEntry):
    """The source shows that some of its entries are missing. The text has no position."""


class TooLarge(ValueError):
    """An entry is longer than its size limit."""

    def __init__(self, bound: int) -> None:
        super().__init__(
            f"the entry does not end within {bound // limits.MiB} MiB, and a value may have "
            f"{limits.VALUE_BYTES_MAX // limits.MiB} MiB at most"
        )


def reason_of(fault: Exception) -> str:
    """The text of one of ``FAULTS``, in terms of the file."""
    if isinstance(fault, RecursionError):
        return f"the data is nested too deeply: a value may have {limits.VALUE_DEPTH_MAX} levels"
    return str(fault)


@contextmanager
def located(where: Callable[[], str]) -> Iterator[None]:
    """Turn the faults of a block into an ``InvalidEntry`` at this position."""
    try:
        yield
    except FAULTS as error:
        raise InvalidEntry(f"{where()}: {reason_of(error)}") from error


class PeekableFile(io.RawIOBase):
    """The bytes of a file, whose start can be looked at first. Reads raise ``ValueError`` for
    damaged gzip data, and ``BackupError`` if the file cannot be read.

    Attributes:
        head: the first bytes.
    """

    def __init__(self, file: Any) -> None:
        self._read = getattr(file, "read1", file.read)
        self.head = b""
        while len(self.head) < _HEAD_BYTES and (data := self._next(_HEAD_BYTES)):
            self.head += data
        self._unread = self.head

    def readable(self) -> bool:
        """See ``io.RawIOBase``."""
        return True

    def readinto(self, buffer: Any) -> int:
        """See ``io.RawIOBase``."""
        data = self._unread[: len(buffer)] or self._next(len(buffer))
        self._unread = self._unread[len(data) :]
        buffer[: len(data)] = data
        return len(data)

    def _next(self, size: int) -> bytes:
        try:
            data: bytes = self._read(size)
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise ValueError(f"the gzip data is cut off or damaged ({error})") from error
        except OSError as error:
            raise BackupError(f"the file cannot be read: {error.strerror or error}") from error
        return data


def opened(path: Path) -> BinaryIO:
    """The file of this path. Raises ``BackupError``."""
    try:
        return path.open("rb")
    except OSError as error:
        raise BackupError(f"{path} cannot be read: {error.strerror}") from error


def _check_binary(file: Any) -> None:
    if isinstance(file, io.TextIOBase) or not hasattr(file, "read"):
        raise UsageError(
            "file must be a file in binary mode, such as open(path, 'rb'), a Path or a redis:// "
            f"URL, not this {type(file).__name__}"
        )


class _RecordedPipe:
    """A file without ``seek``, whose bytes are copied until ``rewind``, and then read again."""

    def __init__(self, file: Any, copy: IO[bytes]) -> None:
        self._read = getattr(file, "read1", file.read)
        self._copy = copy
        self._is_rewound = False
        self._failure: Exception | None = None

    def read(self, size: int) -> bytes:
        if self._is_rewound:
            return self._copy.read(size) or self._next(size)
        data = self._next(size)
        try:
            self._copy.write(data)
            self._copy.flush()
        except OSError as error:
            raise BackupError(
                f"the pipe cannot be copied to a temporary file ({error.strerror}): import a file "
                "instead, or set TMPDIR"
            ) from error
        return data

    def _next(self, size: int) -> bytes:
        """Read from the pipe. After an error, a further read could look like the normal end of the
        file, so the same error is raised again."""
        if self._failure:
            raise self._failure
        try:
            data: bytes = self._read(size)
        except Exception as error:
            self._failure = error
            raise
        return data

    def rewind(self) -> None:
        self._copy.seek(0)
        self._is_rewound = True


@contextmanager
def rewindable(file: Any) -> Iterator[tuple[Any, Callable[[], object]]]:
    """A file with the same bytes, and a function that goes back to their start, once."""
    _check_binary(file)
    # A ``GzipFile`` claims to be seekable even if it reads a pipe.
    if isinstance(file, io.BufferedReader | io.FileIO | io.BytesIO) and _is_seekable(file):
        yield file, partial(file.seek, file.tell())
        return
    copy = SpooledTemporaryFile(PIPE_MEMORY_BYTES)  # noqa: SIM115 (its close may fail)
    try:
        pipe = _RecordedPipe(file, copy)
        yield pipe, pipe.rewind
    finally:
        with suppress(OSError):  # a write that the disk has refused was reported already
            copy.close()


def _is_seekable(file: io.IOBase) -> bool:
    try:
        return file.seekable()
    except ValueError, AttributeError:  # closed, or a wrapper of an object that can only read
        return False


def content_of(file: Any) -> PeekableFile:
    """The bytes of a file, decompressed.

    Raises:
        UsageError: it is no binary file, or one of a kind that cannot be imported.
        InvalidEntry: its compression is damaged.
    """
    _check_binary(file)
    with located(lambda: "the start of the file"):
        content = PeekableFile(file)
        if content.head.startswith(_GZIP):
            content = PeekableFile(gzip.GzipFile(fileobj=io.BufferedReader(content), mode="rb"))
    for pattern, what in _OTHER_FILES.items():
        if re.match(pattern, content.head):
            raise UsageError(f"the file is {what}")
    return content


class Text:
    """A window on the text of a file. Its methods raise ``ValueError`` for damage, and for an
    entry that is too large.

    Attributes:
        buffer, at: the text that was read, and where its unused part begins.
        line: the number of the line at ``at``.
        entry_size: the characters that were used up since ``begin_entry``.
    """

    def __init__(self, content: PeekableFile) -> None:
        self.buffer = ""
        self.at = 0
        self.line = 1
        self._pieces = _decoded(content)
        self.entry_size = 0
        self._damage: ValueError | None = None
        self._drops_indentation = False
        self._dropped = 0  # the characters of indentation that were dropped from this entry

    @classmethod
    def of(cls, text: str) -> Text:
        """A window on a text in memory."""
        window = cls(PeekableFile(io.BytesIO()))
        window.buffer = text
        return window

    def look_ahead(self, size: int) -> str:
        """The next characters, without using them up. If the file is damaged, the result ends at
        the damage, and a later read reports the error."""
        with suppress(ValueError):
            while len(self.buffer) - self.at < size and self.read_more():
                pass
        return self.buffer[self.at : self.at + size]

    def begin_entry(self) -> None:
        """Count the size of an entry from here."""
        self.entry_size = self._dropped = 0

    def drop_indentation(self) -> bool:
        """Leave out the spaces that begin a line, from here to the end of the file. This does not
        change the meaning of JSON, because a JSON string cannot span lines. Returns False if they
        are left out already."""
        if self._drops_indentation:
            return False
        self._drops_indentation = True
        self.buffer = self._unindented(self.buffer[self.at :])
        self.at = 0
        return True

    def _unindented(self, piece: str) -> str:
        if not self._drops_indentation or self._dropped > INDENTATION_MAX:
            return piece
        rest = _INDENTATION.sub("\n", piece)
        self._dropped += len(piece) - len(rest)
        return rest

    def take(self, size: int) -> str:
        """Use up this many characters of the buffer."""
        taken = self.buffer[self.at : self.at + size]
        self.at += size
        self.entry_size += size
        self.line += taken.count("\n") + taken.count("\r") - taken.count("\r\n")
        return taken

    def read_more(self) -> bool:
        """Extend the buffer; False at the end of the file."""
        unused = len(self.buffer) - self.at
        room = ENTRY_CHARACTERS_MAX - self.entry_size - unused
        if room < 0:
            raise TooLarge(ENTRY_CHARACTERS_MAX)
        pieces = []
        missing = min(GROWTH * unused, room)  # how many characters to add
        try:
            for piece in map(self._unindented, filter(None, self._pieces)):
                pieces.append(piece)
                if (missing := missing - len(piece)) < 0:
                    break
        except ValueError as error:
            self._damage = error
        if pieces:
            self.buffer = "".join([self.buffer[self.at :], *pieces])
            self.at = 0
        elif self._damage:
            raise self._damage
        return bool(pieces)

    def skip_space(self) -> str:
        """Use up blank space. Returns the next character, or ``""`` at the end of the file."""
        while True:
            if (space := _SPACE.match(self.buffer, self.at)) and space.end() > self.at:
                self.take(space.end() - self.at)
            if self.at < len(self.buffer) or not self.read_more():
                return self.buffer[self.at : self.at + 1]

    def peek_line(self) -> str:
        """The rest of the line with its line end, or ``""`` at the end of the file."""
        while not (end := _LINE_END.search(self.buffer, self.at)):
            if not self.read_more():
                return self.buffer[self.at :]
        return self.buffer[self.at : end.end()]


def _decoded(content: PeekableFile) -> Iterator[str]:
    """The text in pieces, none of which ends between a CR and its LF."""
    encoding = json.detect_encoding(content.head)
    decoder = codecs.getincrementaldecoder(encoding)()
    whole_ends = io.IncrementalNewlineDecoder(None, translate=False)
    while True:
        data, state = content.read(CHUNK_BYTES), decoder.getstate()
        try:
            text = decoder.decode(data, final=not data)
        except UnicodeDecodeError as error:
            # Decode again, up to the damage. It may begin in bytes that the decoder had kept.
            decoder.setstate(state)
            bytes_from_damage = len(error.object) - error.start
            intact = data[:-bytes_from_damage]
            yield whole_ends.decode(decoder.decode(intact), final=True)
            name = "-".join(encoding.upper().split("-")[:2])
            raise ValueError(f"the text is not valid {name}: save the file as UTF-8") from None
        yield whole_ends.decode(text, final=not data)
        if not data:
            return
