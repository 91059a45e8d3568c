"""What a process reports of itself, as plain data: status, metrics and the owners of partitions."""
