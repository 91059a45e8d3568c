"""The lines of ``status`` about change feeds: the size and age of each backlog, and warnings.

A *feed* keeps each committed change of an atomic bucket until a consumer, its *follower*, has
acknowledged the change. The waiting changes are its *backlog*, and ``share`` is the backlog's size
as a fraction of ``max_backlog``. Beyond that limit the feed is *lost*: it lacks changes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from dynamokv import DynamoKVError, FeedInfo
from dynamokv.api.for_adapters.internals import Internals
from dynamokv.cli import connection
from dynamokv.cli.text import duration, quoted, size, table
from dynamokv.contrib.feed_backlogs import is_behind, known_feeds

HEADINGS = ("bucket", "feed", "state", "changes", "backlog", "of its bound", "oldest", "followers")


def read_feeds(client: connection.Store) -> tuple[list[FeedInfo] | None, list[str]]:
    """The feeds of the ring, or None if they cannot be read, and the notices about them."""
    ring = Internals(client)
    try:
        feeds = ring.run(known_feeds(ring.scope, timeout=1))
    except DynamoKVError as error:
        return None, [f"the backlogs of feeds, if there are any, are unknown: {error}"]
    return feeds, [*_warnings(feeds)]


def feeds_table(feeds: Sequence[FeedInfo]) -> list[str]:
    """A row for each feed."""
    rows = [
        (
            quoted(it.bucket),
            quoted(it.name),
            it.state,
            f"{it.changes:,}",
            size(it.size_bytes),
            f"{it.share:.0%} of {size(it.max_backlog)}",
            duration(it.age) if it.changes else "-",
            str(it.followers),
        )
        for it in feeds
    ]
    return table([HEADINGS, *rows])


def _warnings(feeds: Sequence[FeedInfo]) -> Iterator[str]:
    for feed in feeds:
        subject = subject_of(feed.bucket, feed.name)
        if feed.state == "lost":
            yield f"{subject} is lost: {how_to_start_again(feed)}"
        elif is_behind(feed):
            yield (
                f"{subject} is {duration(feed.age)} behind, at {feed.share:.0%} of the backlog at "
                "which it is lost: start or speed up its followers, or if nobody needs it, run "
                f"`python -m dynamokv feed RING drop {_words(feed)}`"
            )


def how_to_start_again(feed: FeedInfo) -> str:
    """The cure for a lost feed."""
    return (
        f"empty what was built from it, run `python -m dynamokv feed RING drop {_words(feed)}`, "
        "and create it again with --existing"
    )


def subject_of(bucket: str, name: str) -> str:
    """A feed in words."""
    return f"the feed {name!r} of --bucket={quoted(bucket)}"


def _words(feed: FeedInfo) -> str:
    return f"{quoted(feed.name)} --bucket={quoted(feed.bucket)}"
