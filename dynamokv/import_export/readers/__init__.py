"""Streaming readers of the files that can be imported."""
