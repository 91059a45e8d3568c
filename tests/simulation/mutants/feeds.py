"""Mutants that lose, invent or reorder the changes of a feed, or hide a gap."""

from dynamokv.wire.messages.atomic import ANY_VERSION
from tests.simulation.mutants.patch import Edit, Mutant

_FEEDS = "dynamokv.api.feeds."
_READER = _FEEDS + "queue_readers:QueueReader."
_ADMITS = _FEEDS + "stamps:StampClock.admits"
_STORED_FEED = _FEEDS + "consumers:FeedConsumer._stored_feed"

_EDITS = {
    "a record of a feed is committed without its transaction": Edit(
        "dynamokv.api.transactions.commit:Commit._hold_options",
        "is_committed=primary.is_committed",
        'is_committed=primary.is_committed or b"dynamokv.feeds" in name',
    ),
    "changes are ordered by the versions that they replace": Edit(
        _FEEDS + "records:CommitRecords.fill",
        "it.contents(versions)",
        "it.contents([self._space.reads[item].version + 1 for item in it.items])",
    ),
    "a stamp may exceed the versions of its record": Edit(
        _ADMITS, "floor <= stamp <= version", "floor <= stamp"
    ),
    "a follower lists its queue only once": Edit(
        _READER + "_with_earlier", "while added:", "while False:"
    ),
    "an acknowledgement does not store the names of its records": Edit(
        _READER + "_save", "(*sorted(self._undeleted.union(done)),)", "()"
    ),
    "a follower that has lost its queue can acknowledge": Edit(
        _READER + "_save", "version=expected", "version=None"
    ),
    "a writer ignores the floor of its queue": Edit(
        _ADMITS, "floor <= stamp <= version", "stamp <= version"
    ),
    "a follower lists from a plain cursor": Edit(
        _READER + "read", "min([floor, *stamps])", "min(stamps, default=floor)"
    ),
    "an existing item is copied although it has changed": Edit(
        _FEEDS + "copies:FeedCopy._copy_some",
        "space.reads = unchanged",
        "space.reads = unchanged = "
        f"{{name: it._replace(version={ANY_VERSION}) for name, it in group.items()}}",
    ),
    "the position of a queue grows": Edit(
        _FEEDS + "queues:QueuePosition.encode", "BATCH_RECORDS_MAX * _NAME.size", "0"
    ),
    "the roster of a feed grows": Edit(
        _FEEDS + "rosters:encode_roster", "FOLLOWERS_MAX * _ENTRY.size", "0"
    ),
    "a creation replaces a lost feed": Edit(
        _FEEDS + "lifecycle:_FeedChange._add", 'stored.state == "dropping"', "not stored.is_kept"
    ),
    "a follower reads a lost feed": Edit(_STORED_FEED, " or not feed.is_kept", ""),
    "a follower goes on with a feed that was made again": Edit(
        _STORED_FEED, "self.feed_id != feed.id and not is_first", "False"
    ),
    "a follower without an id takes a feed that was made again": Edit(
        _STORED_FEED, " and not catalog.may_have_had_feed(self.name)", ""
    ),
    "a restore writes the rows of a feed": Edit(
        "dynamokv.bulk.ring_writes:RingWrites.add", "DERIVED", "DERIVED[:2]"
    ),
    "a catalog keeps format 2 after the drop of its last feed": Edit(
        "dynamokv.api.atomic.bucket_catalog:BucketCatalog.as_value", " if feeds else value", ""
    ),
    "a backlog has no bound": Edit(_FEEDS + "bounds:check", "> feed.stored.max_backlog:", "> inf:"),
    "a writer gives up a feed, and does not tell its followers": Edit(
        _FEEDS + "bounds:_give_up", '"lost"', '"ready"'
    ),
    "a change lacks its expiry": Edit(_FEEDS + "records:_NewRecord.add", "new.expires_ms", "0"),
}

FEEDS = (
    *(Mutant(name, edit, "feeds") for name, edit in _EDITS.items()),
    Mutant(
        "a worker judges the fence of a feed by an old topology",
        Edit("dynamokv.runtime.shared.server:Workers._answer", "self.announce_topology()", "pass"),
        "api/feeds/test_workers.py::test_"
        "a_worker_that_has_missed_the_fence_of_a_feed_does_not_give_it_up",
    ),
)
