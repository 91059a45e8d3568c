"""Mutants that no campaign finds today, and why: each is a safeguard that is not needed yet, or a
test that is missing. They are hunted when they are named, and not by default.
"""

from __future__ import annotations

from typing import Final

REDUNDANT: Final[dict[str, str]] = {
    "every refusal of an epoch sends a write again": (
        "a write that was minted is only sent again, and a join twice is one join; a write that is "
        "passed on waits for one owner, so a second refusal is a repeated frame, and no transport "
        "repeats any"
    ),
    "an answer that writes nothing does not wait": (
        "what is acknowledged without being written is visible already, and so on the disk; "
        "whatever is not is written once more"
    ),
    "a new log's name is not synced": (
        "without threads the flush that follows a rotation syncs the directory before anything is "
        "acknowledged; with threads it does not"
    ),
    "an owner is its own source while earlier leases run": (
        "a move also needs a comparison between two members, whose source waits for those leases; "
        "if a single owner is left, the holder has voted for the move, or is lost and waited for"
    ),
    "own old writes prove amnesia": (
        "a new actor is minted too often, which costs room in contexts and nothing else; "
        "protocol/state/test_horizons.py shows the rule"
    ),
}
"""Another safeguard stands behind these, as things are now."""

UNSEEN: Final[dict[str, str]] = {
    "a page counts a copy that this node has no more": (
        "owners seldom change within the milliseconds of a page; "
        "protocol/coordinator/test_scan.py shows the rule"
    ),
    "a greater context brings its own expiry": (
        "it takes two siblings that both expire, of which one was touched and the other missed by "
        "the same owner; wire/test_record.py shows the rule"
    ),
    "a touch revives what others collect": (
        "a value is touched only while it lives, and collected some time after; "
        "protocol/coordinator/test_touch.py shows the rule"
    ),
}
"""These break something that plans do not reach, or checkers do not look at."""
