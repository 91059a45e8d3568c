"""The *holder*: an owner that has read leases from the other owners, and so reads locally.

``holder.py`` keeps the leases, and ``balance.py`` decides whether they pay. ``reads.py`` answers
from the copies of ``leased_records.py``. ``settled.py`` knows which records are copies, and
``comparison.py`` finds that out.
"""
