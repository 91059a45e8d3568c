"""Copies of one write differ in their expiry if an owner has missed a ``touch``."""

from __future__ import annotations

from dynamokv.causality.vector_clock import Dot, KeyState, Version, join


def test_the_later_expiry_stays_on_either_side() -> None:
    dot = Dot(b"an actor", 5)
    missed, touched = (KeyState((Version(dot, b"v", False, ms),), dict([dot])) for ms in (10, 20))
    assert join(missed, touched) == join(touched, missed) == touched
