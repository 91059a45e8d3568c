"""The public API: blocking and asyncio classes for members and clients. Both run the same
implementation of each call (``calls.py``)."""
