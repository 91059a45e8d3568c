"""Sessions: how a handle reaches its process, from threads, from event loops and after a fork."""
