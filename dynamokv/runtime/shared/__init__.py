"""One member for all processes of a host: one process runs it, and the others call it."""
