"""Maps a feature level, as an old ring record or an old process states it, to its release."""

from __future__ import annotations

from typing import Final

from dynamokv.version import VERSION

_HIGHEST_LEVELS: Final = {
    "0.3.0 or earlier": 9,
    "0.4.0": 13,
    "0.5.0": 14,
    "0.6.0": 15,
    "0.7.0": 17,
    "0.8.0": 18,
    "0.9.0": 19,
    VERSION: 20,
}


def release_of(level: int) -> str:
    """The release that has this level."""
    releases = (name for name, highest in _HIGHEST_LEVELS.items() if level <= highest)
    return next(releases, "a later release")
