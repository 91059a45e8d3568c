"""Export and import: one entry for each value, for people and for other systems.

An *entry* is one key with its value, as a file has it. A *row* is that key and value in the form in
which the ring stores them. ``dynamokv.backup`` offers the public names.

``entries`` converts between rows and entries, ``exports`` writes entries to a file, and ``imports``
writes them to a ring. ``readers`` parses the files, and ``tables`` makes entries from the tables of
other databases. ``redis`` copies keys from and to a Redis server. ``advice`` formats the options
that error messages recommend.
"""
