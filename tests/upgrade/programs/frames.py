"""Frames with causes and purposes, as the code of each release writes and reads them."""

from dynamokv.records.keys import row_key
from dynamokv.wire import frame
from dynamokv.wire import messages as m

CAUSES = [1 << bit for bit in range(10)]
"""All that the previous release has."""


def samples():
    for cause in map(m.Cause, CAUSES):
        yield m.Failed.because(1, int(m.FailedCode.OVERLOADED), "any words", cause)
        yield m.Refused(1, int(m.RefusedReason.NOT_READY), "any words", cause)
    for purpose in m.CALL, m.REPAIR:
        for budget_ms in 0, 1000, 56_332:  # the first and the last mean repair to that release
            yield m.Fetch(1, 1, budget_ms, [row_key(0, b"\0key")], [], purpose)
            yield m.Replicate(1, 1, budget_ms, [row_key(0, b"\0key")], [b"record"], purpose)


def meaning(message):
    return type(message).__name__, int(getattr(message, "purpose", None) or message.cause)


def write(_kv, *writers):
    """Each sample as a frame, and its meaning."""
    head = frame.head(frame.tag_of(bytes(16)), bytes(16))
    return [(frame.encode_single(head, it, *writers), meaning(it)) for it in samples()]


def write_for_the_previous_release(kv):
    from dynamokv.wire import previous_release

    return write(kv, previous_release.writers_for(previous_release.LEVEL))


def read(_kv, data):
    (message,) = frame.FrameReader().messages(data)
    return meaning(message)
