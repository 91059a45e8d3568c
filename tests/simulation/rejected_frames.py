"""A frame that its receiver rejects fails the run.

In production such a frame is counted and dropped, with all its messages. To the other checkers that
looks like a lossy network, which the protocol survives. But the simulated network never changes a
frame, so its sender has broken a rule of ``wire/``.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from unittest.mock import patch

from dynamokv.runtime.executor import Executor
from dynamokv.wire.frame import FrameReader


class RejectedFrameError(AssertionError):
    """Says who rejected a frame, and why."""


@contextmanager
def no_frame_rejected() -> Iterator[None]:
    """Within this block, an executor raises ``RejectedFrameError`` after it has dropped a frame."""
    on_frame = Executor.on_frame

    def checked(executor: Executor, source: bytes, frame: bytes, **options: bool) -> None:
        before = executor._rare["frames_rejected"]
        on_frame(executor, source, frame, **options)
        if executor._rare["frames_rejected"] > before:
            receiver = executor.core.state.settings.address
            raise RejectedFrameError(f"{receiver} rejects a frame: {_fault_of(frame)}")

    with patch.object(Executor, "on_frame", checked):
        yield


def _fault_of(frame: bytes) -> str:
    try:
        FrameReader().messages(frame)
    except ValueError as error:
        return str(error)
    return "its head is malformed"
