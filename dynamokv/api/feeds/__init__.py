"""Change feeds: change data capture for atomic buckets, by a transactional outbox that every writer
keeps. ``docs/formats/feeds.md`` has the format.

::

    lifecycle, copies       create and drop a feed, and copy the existing items into it
    queues                  the keys of a feed, and what they hold
    records, stamps         how a commit adds its changes
    backlogs, bounds        measure a backlog, and give up a feed whose backlog is too large
    queue_readers, changes  read and acknowledge one queue
    rosters                 which follower reads which queue
    consumers               one follower's look at all its queues
    wakeups, followers      the waiting in between, and the public classes
"""
