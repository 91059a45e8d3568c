"""The *grantor*: an owner that has granted read leases, and so has to wait for their holders.

``grantor.py`` handles the grantor's messages, and ``grants.py`` keeps its leases. ``answers.py``
has the waiting that it does as a coordinator, and ``confirmations.py`` the waiting that it does as
a replica. ``summaries.py`` describes its store, so that a holder can compare the two stores.
"""
