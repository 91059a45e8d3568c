"""What adapters, commands and backups may use beyond the public API."""
