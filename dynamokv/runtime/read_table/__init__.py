"""The table of a member's copies under read leases, which threads and workers read directly.

The table takes memory as it fills, and then new keys replace the oldest. An owner adds at most
1,000 keys a second, and one more for each hit. A change of the ring empties the table.
"""
