"""The *read table*: a cache of the records that a member may serve under its read leases. Threads
and workers read it directly, without a request.

The table takes memory as it fills, and then new keys replace the oldest. An owner adds at most
1,000 keys a second, and one more for each hit. A change of the ring empties the table.
"""
