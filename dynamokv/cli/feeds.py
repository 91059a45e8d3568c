"""The command ``feed``: lists, creates, follows and drops the change feeds of atomic buckets.

A *feed* keeps each committed change of a bucket in a few stored queues. The changes that wait there
are its *backlog*. If that outgrows its limit, the feed is *lost*: it lacks changes.

A *follower* reads a feed's changes in batches. It acknowledges each batch, which removes the batch
from the feed's queues. The action ``follow`` is a follower that prints the changes.

Rules:
    - A batch is acknowledged only after standard output is flushed, and synced if it is a file. So
      if the command is killed, cannot write or loses power, the next follower gets the batch again.
    - Keys and values have the JSON form of ``export``. A value that the default serializer cannot
      decode is printed as its stored bytes. An error would block the changes behind it.
    - An outage is reported on stderr, once, and the command keeps trying.
    - If a feed lacks changes, the exit status is 4, so that a script can tell that from an error.
"""

from __future__ import annotations

import argparse
import json
import os
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from io import UnsupportedOperation
from typing import Any, Final

from dynamokv import (
    AtomicBucket,
    Change,
    FeedGap,
    FeedInfo,
    Follower,
    HandleError,
    Overloaded,
    QuorumError,
    SerializationError,
)
from dynamokv.api.atomic.calls import decode
from dynamokv.api.for_adapters.internals import Internals, stored_contents
from dynamokv.api.plumbing.calls import Scope
from dynamokv.bulk.plain_values import JSON_TYPES, plain, stored
from dynamokv.cli import connection
from dynamokv.cli.bucket_actions import EXIT_INCOMPLETE, BucketActions, warn_of_ordinary_keys
from dynamokv.cli.status_feeds import feeds_table, how_to_start_again, subject_of
from dynamokv.cli.text import show
from dynamokv.cli.watch import CHECK_SECONDS, reader_is_gone, say
from dynamokv.config import parsing
from dynamokv.import_export.entries import expiry_field
from dynamokv.storage.files import sync_data

IDLE_SECONDS: Final = 2.0
"""While no change arrives, ``follow`` checks at this interval whether the reader of its output has
closed the pipe. Each check also makes it poll all queues of the feed again."""

_ACTIONS: Final = BucketActions(
    noun="feed",
    example="search --bucket orders",
    options={
        "list": (),
        "create": ("existing", "queues", "max_backlog", "timeout"),
        "follow": ("feed_id", "until_empty"),
        "drop": ("feed_id", "timeout"),
    },
)


def add_arguments(parser: argparse.ArgumentParser) -> None:
    _ACTIONS.add_arguments(parser)
    add = parser.add_argument
    add(
        "--existing",
        action="store_true",
        help="create: begin with a copy of each item that the bucket has",
    )
    add(
        "--queues",
        type=int,
        metavar="N",
        help="create: how many followers can read at once, up to 16 (default: 4)",
    )
    add(
        "--max-backlog",
        type=_size,
        metavar="SIZE",
        help="create: the backlog beyond which the feed is lost (default: 1GiB)",
    )
    add(
        "--timeout",
        type=connection.seconds,
        metavar="TIME",
        help="create, drop: stop after this time; repeat the command to go on (default: no limit)",
    )
    add(
        "--feed-id",
        type=int,
        metavar="ID",
        help="follow, drop: only the feed with this id, which create has printed. follow needs it "
        "if the feed was made again",
    )
    add(
        "--until-empty",
        action="store_true",
        help="follow: end once the feed has no backlog (default: go on until Ctrl-C)",
    )


def _size(word: str) -> int:
    try:
        return parsing.number_of_bytes(word)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def run(arguments: argparse.Namespace) -> int:
    _ACTIONS.check(arguments)
    act = {"list": _list, "create": _create, "follow": _follow, "drop": _drop}[arguments.action]
    with connection.connected(arguments, [arguments.ring]) as client:
        return act(client, arguments)


def _list(client: connection.Store, arguments: argparse.Namespace) -> int:
    if arguments.bucket is None:
        found = Internals(client).feeds()
    else:
        found = _bucket(client, arguments).feeds()
    text = "\n".join(feeds_table(found)) if found else "there is no feed"
    show(arguments, text, [*map(_plain_feed, found)])
    return 0


def _create(client: connection.Store, arguments: argparse.Namespace) -> int:
    warn_of_ordinary_keys(client, arguments, "a feed")
    feed = _bucket(client, arguments).create_feed(
        arguments.name,
        existing=arguments.existing,
        queues=arguments.queues,
        max_backlog=arguments.max_backlog,
        timeout=arguments.timeout,
    )
    subject = subject_of(arguments.bucket, arguments.name)
    if feed.state == "lost":
        show(arguments, f"{subject} is lost: {how_to_start_again(feed)}", _plain_feed(feed))
        return EXIT_INCOMPLETE
    show(arguments, f"{subject} is ready: follow it with --feed-id {feed.id}", _plain_feed(feed))
    return 0


def _drop(client: connection.Store, arguments: argparse.Namespace) -> int:
    feed_id = arguments.feed_id
    bucket = _bucket(client, arguments)
    existed = bucket.drop_feed(arguments.name, feed_id=feed_id, timeout=arguments.timeout)
    absent = "does not exist" if feed_id is None else f"does not exist with the id {feed_id}"
    text = "is dropped" if existed else absent
    show(arguments, f"{subject_of(arguments.bucket, arguments.name)} {text}", {"dropped": existed})
    return 0


def _follow(client: connection.Store, arguments: argparse.Namespace) -> int:
    bucket = _bucket(client, arguments)
    try:
        with (
            suppress(KeyboardInterrupt),
            bucket.changes(arguments.name, feed_id=arguments.feed_id) as follower,
        ):
            for batch in _batches(bucket, follower, until_empty=arguments.until_empty):
                print("\n".join(json.dumps(_plain_change(it)) for it in batch), flush=True)
                _sync_stdout()
    except FeedGap as gap:
        if gap.feed_id is None:
            say(f"FeedGap: {gap} (with this command: drop, and create --existing)")
        else:
            say(f"FeedGap: {gap} (with this command: --feed-id {gap.feed_id})")
        return EXIT_INCOMPLETE
    return 0


def _sync_stdout() -> None:
    with suppress(UnsupportedOperation):  # a stream in memory has no descriptor
        if stat.S_ISREG(os.fstat(descriptor := sys.stdout.fileno()).st_mode):
            sync_data(descriptor)


def _batches(
    bucket: AtomicBucket[Any], follower: Follower[Any], *, until_empty: bool
) -> Iterator[list[Change[Any]]]:
    """Yield the batches of a follower, and keep trying during outages. Asking for the next batch
    acknowledges the previous batch."""
    has_failed = False
    is_draining = until_empty  # the feed may be empty now, so do not wait for a batch
    while not reader_is_gone():
        try:
            batch = follower.get(0 if is_draining else IDLE_SECONDS)
            # An empty batch shows only that this follower's queues are empty. Other queues may
            # belong to a follower that has died, so check the backlog of the whole feed.
            if until_empty and not batch and _is_empty(bucket, follower.feed_id):
                return
        except (QuorumError, Overloaded) as error:
            if isinstance(error, HandleError):  # no outage: the client was closed during a write
                raise
            if not has_failed:
                say(f"the feed cannot be read, still trying: {error}")
            has_failed = True
            time.sleep(CHECK_SECONDS)
            continue
        if has_failed:
            say("the feed can be read again")
        has_failed = False
        is_draining = until_empty and bool(batch)
        if batch:
            yield batch
    raise BrokenPipeError


def _is_empty(bucket: AtomicBucket[Any], feed_id: int) -> bool:
    return any(it.id == feed_id and it.state == "ready" and not it.changes for it in bucket.feeds())


def _plain_change(change: Change[Any]) -> dict[str, Any]:
    found = {"key": plain(change.key, JSON_TYPES), "version": change.version}
    if change.partition_key is not None:
        found = {"partition_key": plain(change.partition_key, JSON_TYPES)} | found
    old, new = stored_contents(change)
    if not change.inserted:
        found["old"] = _plain_value(old)
    if not change.deleted:
        found["new"] = _plain_value(new)
    flags = {"inserted": change.inserted, "deleted": change.deleted, "is_copy": change.is_copy}
    return found | expiry_field(round((change.expires or 0) * 1000)) | flags


def _plain_value(content: bytes) -> Any:
    """The JSON form of a stored value. It is decoded with the default serializer, never with the
    store's own, so that no pickle is loaded."""
    try:
        return plain(decode(Scope(), content), JSON_TYPES)
    except SerializationError, TypeError:
        return stored(content)


def _plain_feed(feed: FeedInfo) -> Any:
    return plain(feed._asdict(), JSON_TYPES)


def _bucket(client: connection.Store, arguments: argparse.Namespace) -> AtomicBucket[Any]:
    return client.atomic(os.fsencode(arguments.bucket))
