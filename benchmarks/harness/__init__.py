"""What all workloads share: rings, other servers, networks, figures and reports."""
