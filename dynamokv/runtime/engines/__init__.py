"""Storage engines as plug-ins: opening the chosen one, and the checks around that."""
