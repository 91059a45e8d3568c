"""Log-structured merge (LSM) tree: the durable storage engine.

After O'Neil et al., "The Log-Structured Merge-Tree" (Acta Informatica, 1996), in the form that
LevelDB gave it. A write goes to the write-ahead log and the memtable. A full memtable is flushed to
an SSTable of level 0, and compactions move its rows down. Read ``engine.py`` first. The rest:

- State: ``store`` holds and changes the memtables and SSTables, ``view`` is the snapshot that
  readers use, ``tree`` lists the SSTables of each level. Also ``memtable``, ``cache``, ``folder``,
  ``open_files`` and ``file_names``.
- ``wal/``: the write-ahead log. ``replay`` reads intact logs, and ``recovery`` reads damaged ones.
- ``manifest/``: the log of changes to the tree. ``recovery`` reads it after a crash.
- ``sstable/``: ``builder`` writes a table, ``table`` reads it, and ``bloom_filter`` saves reads.
  ``format`` and ``block`` define the bytes. ``verify`` and ``salvage`` find damage, and rescue the
  readable rows. ``parts`` reads the indexes and filters that do not fit into memory.
- ``compaction/``: ``background_jobs`` decides which job is due, and ``picker`` chooses the tables
  to compact. ``jobs`` describes each job as plain data. ``run_job`` runs a job, in this process or
  in a child process. ``supervisor`` starts that child, and ``worker`` is its program.
- Writing: ``record_writer`` appends and syncs, ``framing`` defines the records of log and manifest,
  and ``write_stall`` begins the next memtable, and slows writers when compactions are behind.
- Space: ``space`` finds out when the store is full, and when to *purge*: to rewrite tables without
  their overwritten and deleted rows. ``garbage`` estimates the size of those rows. ``small_space``
  keeps the files within a bound.
- The whole store: ``opening``, ``checkpoint``, ``quarantine`` and ``inspect``.
"""
