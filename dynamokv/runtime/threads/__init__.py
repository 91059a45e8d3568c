"""The event loop, its timers and its thread, and the ways into it from other threads."""
