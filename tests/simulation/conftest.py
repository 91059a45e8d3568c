"""Simulated members log nothing, and must not reject a frame."""

from __future__ import annotations

import logging
from collections.abc import Iterator

import pytest

from tests.simulation.rejected_frames import no_frame_rejected


@pytest.fixture(autouse=True)
def quietly() -> Iterator[None]:
    logging.disable(logging.CRITICAL)
    yield
    logging.disable(logging.NOTSET)


@pytest.fixture(autouse=True)
def _frames_are_read() -> Iterator[None]:
    with no_frame_rejected():
        yield
