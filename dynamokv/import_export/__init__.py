"""Export and import: one entry for each value, for people and for other systems.
``dynamokv.backup`` offers the public names.

``entries`` converts between rows and entries, ``exports`` writes entries to a file, and ``imports``
to a ring. ``tables`` makes entries of the rows of other stores. ``advice`` writes the options that
errors name.
"""
