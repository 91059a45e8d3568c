"""What all features share: requests and replies, the drivers that wait for them, and the
connection to the ring. ``calls.py`` has ``get``, ``put`` and ``delete``."""
