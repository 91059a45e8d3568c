"""The *grantor*: an owner that has granted read leases, and so has to wait for their holders.

``grantor.py`` handles its messages, and ``grants.py`` has the leases. It waits as a coordinator in
``answers.py``, and as a replica in ``confirmations.py``. ``summaries.py`` describes its store.
"""
