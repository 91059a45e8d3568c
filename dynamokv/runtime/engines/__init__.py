"""Storage engines as plug-ins: the checks of their interface and of their data directory."""
