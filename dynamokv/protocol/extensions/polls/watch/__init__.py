"""Watches: an application learns that a key has changed, without asking again and again.

Each owner reports its own copy (``replicas``). The member that serves the application finds the
state that a majority agrees on (``agreement``), and reports that (``keys``).
"""
