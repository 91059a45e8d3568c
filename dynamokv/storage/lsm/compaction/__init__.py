"""Background jobs of the store: flushes, compactions, salvage of damaged SSTables, and scrubbing.

- ``background_jobs`` decides which job is due, and ``job_threads`` has the threads that run the due
  jobs.
- ``picker`` chooses the SSTables of a compaction, and ``merge`` merges their rows.
- ``jobs`` describes the jobs as plain data, ``run_job`` runs them, and ``output_tables`` writes
  their results.
- ``supervisor`` starts child processes for large jobs, and ``worker`` is their program. ``channel``
  carries the messages between parent and child.
- ``metered_files`` limits and counts what jobs read and write.
"""
