"""The encodings of keys, records and values. They are the same on disk and inside messages."""
