"""The *holder*: an owner that has read leases from the other owners, and so reads locally.

- ``holder.py`` asks for the leases, and renews them.
- ``accounting.py`` counts reads and writes. From these counts, ``balance.py`` decides whether
  leases save more than they cost.
- ``loop_lag.py`` notices that the event loop is blocked too often to hold leases.
- ``reads.py`` answers reads from the records that ``leased_records.py`` allows it to show.
- ``settled.py`` remembers for which keys this member has the latest record, and ``comparison.py``
  finds that out.
"""
