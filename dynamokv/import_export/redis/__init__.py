"""Copies keys from a running Redis server into a ring, and back."""
