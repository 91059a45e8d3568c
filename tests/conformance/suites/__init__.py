"""One module for each suite, with a ``SUITE``. Names that begin with ``_`` are helpers."""
