"""Background jobs of the store: flushes, compactions, salvage of damaged SSTables, and scrubbing.

- ``background_jobs`` decides which job is due, and has the threads that run the jobs.
- ``picker`` chooses the SSTables of a compaction, and ``merge`` merges their rows.
- ``jobs`` are the tasks as data, and ``run_job`` runs them.
- ``supervisor`` starts child processes for large jobs, and ``worker`` is their program. The two
  talk over a ``channel``.
- ``metered_files`` limits and counts what jobs read and write.
"""
