"""Waiting for changes: the subscriptions of a process, and the watches that are built on them."""
