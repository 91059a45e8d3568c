"""The start of a member or a client, from its settings until it can serve."""
