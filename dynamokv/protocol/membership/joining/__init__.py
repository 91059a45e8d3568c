"""Joining: which ring a process belongs to, and how it gets its place there."""
