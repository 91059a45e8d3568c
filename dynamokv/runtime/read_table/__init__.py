"""The *read table*: a cache of the records that a member may serve under its read leases. Threads
and workers read it directly, without a request.

The table takes memory as it fills, and then new keys replace the oldest. A member adds at most
1,000 of its own keys a second to the table, plus one more key for each read that the table answers.
A change of the ring empties the table.
"""
