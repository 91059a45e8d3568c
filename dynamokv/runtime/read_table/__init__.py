"""The table of a member's copies under read leases, which threads and workers read directly."""
