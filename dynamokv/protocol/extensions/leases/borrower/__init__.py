"""The *borrower*: a client or member that caches keys of which it is no owner.

``borrower.py`` keeps its *loans*, the short-lived permissions of owners to cache their keys.
``demand.py`` finds the keys that are worth borrowing.
"""
