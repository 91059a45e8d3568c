"""The *holder*: an owner that has read leases from the other owners, and so reads locally.

holder.py            asks for the leases, and renews them
accounting.py        counts reads and writes; ``balance.py`` decides from them whether leases pay
loop_lag.py          notices that the event loop is blocked too often to hold leases
reads.py             answers reads from the copies in ``leased_records.py``
settled.py           knows which records are the latest; ``comparison.py`` finds that out
"""
