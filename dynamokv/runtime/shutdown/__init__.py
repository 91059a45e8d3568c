"""The stop of a member: what starts its hand-over, and who waits for it."""
