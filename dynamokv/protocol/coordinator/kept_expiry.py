"""Makes sure that an extension of a key's expiry is not lost when it races with an update of that
key.

An *update* writes a new version with the expiry that it has read. A *touch* extends the expiry of
the version that it has read, and makes no new one. For example, a session expires at 12:00. An
update and a touch both read it, and the touch extends it to 13:00. The update then writes its new
version with 12:00, and the session would expire an hour before the time that the touch has
promised.

The quorums of the two writes have an owner in common, which gets one write before the other, and so
can notice the race. Both writes carry the flag ``keeps_expiry``. An owner that gets such a write
reports its own copy, if that copy has another expiry:

- If the touch came first, the update learns of the later expiry.
- If the update came first, the touch learns of the new version.

The write that came second then extends the new version in a further round, which may in turn meet
another update. Its coordinator passes each report to ``note``, and calls ``extend`` before it
replies.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Final

from dynamokv.causality.vector_clock import dominates
from dynamokv.protocol.coordinator.write_set import WriteSet
from dynamokv.records import record as records
from dynamokv.records.context import context_in
from dynamokv.wire.messages import PutRequest

ROUNDS_MAX: Final = 4
"""The most further rounds of one write. Puts with a short ``ttl`` could otherwise keep it going for
ever."""


class KeptExpiry:
    """What the owners have reported to one update or touch.

    Args:
        request: the write. An update has ``contexts``, and a touch has none.
        keys: the row key of each name of the request.
    """

    def __init__(self, request: PutRequest, keys: list[bytes]) -> None:
        self._expires_ms = request.expires_ms
        # By key, the context of what an update has read, as the opaque token that the read has
        # returned. A touch has no tokens.
        self._tokens = dict(zip(keys, request.contexts, strict=False))
        # By key, the latest expiry that a touch has promised.
        self._extended_ms = {} if request.contexts else dict.fromkeys(keys, request.expires_ms)
        # By key, the merge of the reported copies that have writes which this request lacks.
        self._missed: dict[bytes, bytes] = {}
        self._rounds = 0

    def note(self, key: bytes, sent: bytes, copy: bytes) -> None:
        """Note the ``copy`` that an owner had when it got the record ``sent``. ``copy`` is ``b""``
        if the owner has reported none."""
        # An owner that was not asked for expiries may report the context of its siblings in place
        # of a record. That raises ``ValueError`` here, and is ignored.
        with suppress(ValueError):
            copy_context = records.check(copy)
            if not dominates(records.context_of(sent), copy_context):
                self._missed[key] = records.join_records(self._missed.get(key), copy)
            # For an update, note a later expiry only if the copy has all that the writer has read.
            # Any other copy may have the expiry of an older value.
            if key in self._tokens and dominates(copy_context, context_in(self._tokens[key])):
                newest = next(iter(records.newest_first(copy)), None)
                expires_ms = newest.expires_ms if newest and not newest.tombstone else 0
                if expires_ms > self._expires_ms:
                    self._extended_ms[key] = max(expires_ms, self._extended_ms.get(key, 0))

    def extend(self, writes: WriteSet, wall_ms: int) -> bool:
        """Extend the records that expire too early, in ``writes.records``, which has what the write
        sends for each of ``writes.keys``. Returns whether they need another round."""
        if self._tokens:  # The write is an update.
            # Only a live version can be extended. The expiry that the update has read may have
            # passed since, so judge its version at a time just before that expiry.
            wall_ms = min(wall_ms, self._expires_ms - 1)
        next_records = []
        for key, sent in zip(writes.keys, writes.records, strict=True):
            merged = records.join_records(sent, self._missed.get(key, sent))
            extended = merged
            if key in self._extended_ms:
                extended = records.extended(merged, wall_ms, self._extended_ms[key])
            # Missed writes alone are no reason for another round. Only a changed expiry is.
            next_records.append(sent if extended == merged else extended)
        if next_records == writes.records or self._rounds == ROUNDS_MAX:
            return False
        self._rounds += 1
        writes.records = next_records
        return True
