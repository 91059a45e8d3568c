"""Processes that stand for the previous release. They run the present code, but:

- They name the feature level of that release, as a member with ``rollback_to`` does.
- They write the old forms of messages, whatever the release of their peer.
- They must be sent only old forms, because that release would drop the whole frame. Nor can it
  read a ring record above its own level.

``tests/upgrade/`` runs the real code of that release.
"""

from __future__ import annotations

from collections.abc import Callable

import cbor2

from dynamokv.ring.record import BASE_LEVEL
from dynamokv.ring.record_codec import BASE_FORMAT
from dynamokv.testing.simulation.process import Process
from dynamokv.wire.frame import HEAD_BYTES, FrameReader
from dynamokv.wire.messages import Message
from dynamokv.wire.messages.features import ASKS_FEATURES
from dynamokv.wire.previous_release import OLD_WRITERS, PeerWriters


def make_previous(process: Process, on_new_form: Callable[[Message], None]) -> None:
    """Turn a new client, or a member that has just started with ``rollback_to``, into one of the
    previous release. ``on_new_form`` gets each message that this release could not read."""
    features, executor = process.state.features, process.executor
    features.topology_request = features.topology_request._replace(id=ASKS_FEATURES + BASE_LEVEL)
    executor._writers = PeerWriters({}, executor._sender)
    executor._on_level = lambda *_: None  # it greets no member, and notes no level of a client
    on_frame = executor.on_frame

    def checked(source: bytes, frame: bytes, **options: bool) -> None:
        items = cbor2.loads(frame[HEAD_BYTES:])
        for item, message in zip(items, FrameReader().messages(frame), strict=True):
            old = cbor2.loads(b"".join(OLD_WRITERS[type(message)](message)))
            is_old = (item[0], len(item)) == (old[0], len(old))  # the tag, and the number of fields
            record = getattr(message, "topology", None)
            if not is_old or (record and record[0] > BASE_FORMAT):
                on_new_form(message)
        on_frame(source, frame, **options)

    executor.on_frame = checked
