"""What a piece of work costs, in figures that are the same in each run and on any machine."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any

import dynamokv

_OURS = (str(Path(dynamokv.__file__).parent), "<")
"""Files of the package, and code that was generated for it: named tuples, dataclasses."""


def _is_ours(frame: FrameType) -> bool:
    return frame.f_code.co_filename.startswith(_OURS)


def calls_of(work: Callable[[], object]) -> int:
    """How many Python functions of the package ``work`` calls."""
    count = 0

    def profile(frame: FrameType, event: str, _: Any) -> None:
        nonlocal count
        count += event == "call" and _is_ours(frame)

    before = sys.getprofile()
    sys.setprofile(profile)
    try:
        work()
    finally:
        sys.setprofile(before)
    return count


def bytecodes_of(work: Callable[[], object]) -> int:
    """How many bytecodes ``work`` executes in the package."""
    count = 0

    def trace(frame: FrameType, event: str, _: Any) -> Any:
        nonlocal count
        if event == "call":
            if not _is_ours(frame):
                return None
            frame.f_trace = trace  # or Python misses the first call of each function
            frame.f_trace_opcodes, frame.f_trace_lines = True, False
        count += event == "opcode"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        work()
    finally:
        sys.settrace(before)
    return count
