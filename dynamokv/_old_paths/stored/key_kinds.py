"""``dynamokv.wire.stored.key_kinds``, for the pickles of release 0.8."""

from dynamokv.records.key_kinds import KeyKind
