"""The stop of a member: what makes it hand its data over to the other members, and who waits for
that."""
