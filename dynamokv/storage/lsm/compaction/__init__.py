"""Background jobs of the store: flushes, compactions, salvage of damaged SSTables, and scrubbing.

- ``background_jobs`` decides which job is due, and ``job_threads`` has the threads that ask it.
- ``picker`` chooses the SSTables of a compaction, and ``merge`` merges their rows.
- ``jobs`` are the tasks as data, ``run_job`` runs them, and ``output_tables`` writes their results.
- ``supervisor`` starts child processes for large jobs, and ``worker`` is their program. The two
  talk over a ``channel``.
- ``metered_files`` limits and counts what jobs read and write.
"""
