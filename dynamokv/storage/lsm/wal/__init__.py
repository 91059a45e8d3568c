"""Write-ahead log: every write is appended to the log before it is acknowledged."""
