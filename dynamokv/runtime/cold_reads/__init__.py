"""Cold reads: rows that are not in memory are fetched before the core gets their request.

The core reads its store synchronously, on the event loop. Without this, a member would read one
block at a time, and answer nothing meanwhile. ``needs`` says which rows a message will read,
``gate`` holds the message back, and ``fetcher`` reads many rows at once.
"""
