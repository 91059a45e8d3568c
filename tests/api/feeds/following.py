"""What the tests of feeds share."""

from dynamokv.api.atomic import bucket_catalog
from dynamokv.api.feeds.queues import Feed, place_of_feeds
from dynamokv.api.listings.listing import Pages


def drained(bucket, name="search", **options):
    """All changes of a feed, which are acknowledged."""
    with bucket.changes(name, **options) as follower:
        return [change for batch in iter(lambda: follower.get(0), []) for change in batch]


def story(changes):
    """By key, the pairs of old and new values."""
    found = {}
    for it in changes:
        found.setdefault(it.key, []).append((it.old, it.new))
    return found


def catalog_of(bucket):
    return bucket._run(bucket_catalog.load(bucket._scope))


def feed_of(bucket, name="search"):
    return Feed(bucket._scope, catalog_of(bucket).feed(name))


def rows_of(bucket, name="search"):
    """The storage names of all keys that feeds of this name have."""
    pages, found = Pages(*place_of_feeds(bucket._scope, name), of_items=True), []
    while not pages.over:
        found += bucket._run(pages.names(bucket._session))
    return found
