"""What all workloads share: child processes, rings, load generators, figures and reports."""
