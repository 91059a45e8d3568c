"""The way from the protocol core to a member's storage engine.

``commit_queue``  group commit, from a write to its acknowledgement. Begin here.
``store_view``    what the core reads, with or without the writes that are not durable yet.
``store_tasks``   changes of the store other than writes, such as the drop of a key range.
``committer``     the threads that wait for the disk.
``gaps``          remembers key ranges without rows, so that scans skip runs of deleted ones.
``heads``         reads of a record's versions without their values.
``snapshots``     pauses the commits for a backup, and answers its requests.
``images``        keeps the rows of atomic keys as they were in that pause, for the backup.
"""
