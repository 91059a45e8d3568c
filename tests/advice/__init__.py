"""Advice cures: each message that names a command or a setting has a test that follows it."""
