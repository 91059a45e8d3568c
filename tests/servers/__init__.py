"""Applications with a shared member, under the servers that people run."""
