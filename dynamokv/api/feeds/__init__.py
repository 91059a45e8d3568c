"""Change feeds: change data capture for atomic buckets.

Every writer adds its changes to the feed in the same transaction as its write (a transactional
outbox). A feed stores the changes in several *queues*, from which *followers* read them. The
changes that no follower has acknowledged yet are the feed's *backlog*. ``docs/formats/feeds.md``
has the format.

::

    lifecycle, copies       create and drop a feed, and copy the existing items into it
    queues                  the keys of a feed, and what they hold
    records, stamps         how a commit adds its changes
    backlogs, bounds        measure a backlog, and give up a feed whose backlog is too large
    queue_readers, changes  read and acknowledge one queue
    rosters                 which follower reads which queue
    consumers               one poll of all the queues of a follower
    wakeups, followers      the waiting between two polls, and the public classes
"""
