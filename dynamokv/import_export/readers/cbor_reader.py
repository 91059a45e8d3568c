"""A streaming reader of CBOR sequences (RFC 8742).

Rules:
    - References to shared values and strings are refused. With them, a few hundred bytes stand for
      more data than any memory holds.
    - Tags that no stored value has and that are costly to decode are refused too, such as the tag
      of a regular expression.
"""

from __future__ import annotations

import io
from typing import Any, Final, NoReturn

import cbor2

from dynamokv import limits
from dynamokv.api.serializers.decimals import decimal_of
from dynamokv.errors import BackupError
from dynamokv.import_export.readers.file_input import Entries, PeekableFile, TooLarge, located

ENTRY_BYTES_MAX: Final = 9 * limits.VALUE_BYTES_MAX
"""The largest entry. Type tags can make a value such as ``[(), ()]`` eight times its stored size.
The bound is no higher, because each byte may become a list or dict of 70 bytes in memory."""

_DECIMAL: Final = 4  # CBOR's tag for a decimal fraction


def read_items(content: PeekableFile) -> Entries:
    """Yield each top-level CBOR item of a file to import, as a pair of its position for error
    messages, and the decoded item. ``located`` adds that position to the errors of its block."""
    metered = _Metered(content)
    number = 1
    file = io.BufferedReader(metered)
    decoder = cbor2.CBORDecoder(file, semantic_decoders=_DECODERS)
    with located(lambda: f"object {number}"):
        while file.peek(1):
            try:
                entry = decoder.decode()
            except cbor2.CBORError as error:
                raise _cause_of(error) from None
            yield f"object {number}", entry
            metered.size = 0
            number += 1


class _Metered(io.RawIOBase):
    """Counts the bytes that are read, in ``size``, and raises if an entry gets too large. The
    reader resets ``size`` after each entry."""

    def __init__(self, content: PeekableFile) -> None:
        self.size = 0
        self._content = content

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        if self.size > ENTRY_BYTES_MAX:
            raise TooLarge(ENTRY_BYTES_MAX)
        count = self._content.readinto(buffer)
        self.size += count
        return count


def _cause_of(error: cbor2.CBORError) -> BaseException:
    """The exception to raise for an error of cbor2. cbor2 wraps whatever its file and its decoders
    raise, even a ``KeyboardInterrupt``, so the original exception is unwrapped."""
    cause: BaseException = error
    while isinstance(cause, cbor2.CBORError) and cause.__cause__:
        cause = cause.__cause__
    if isinstance(cause, (TooLarge, BackupError)) or not isinstance(cause, Exception):
        return cause
    return ValueError(f"the data cannot be read as CBOR: {cause}")


def _refuse_reference(*_: Any) -> NoReturn:
    raise ValueError("it has shared values; write the file without value or string sharing")


def _refuse_type(*_: Any) -> NoReturn:
    raise ValueError("it has a fraction, bigfloat, pattern or MIME message, which no value can be")


def _decimal(parts: Any, _immutable: bool) -> Any:
    try:
        return decimal_of(parts)
    except ArithmeticError:
        raise ValueError("the exponent of a decimal number is out of range") from None


_DECODERS: Final[dict[int, Any]] = {
    **dict.fromkeys((25, 28, 29, 256), _refuse_reference),  # shared strings and values
    **dict.fromkeys((5, 30, 35, 36), _refuse_type),  # bigfloat, fraction, pattern, MIME
    _DECIMAL: _decimal,
}
