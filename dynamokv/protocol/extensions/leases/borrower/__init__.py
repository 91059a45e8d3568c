"""The *borrower*: a client or member that caches keys of which it is no owner.

``borrower.py`` keeps its loans, and ``demand.py`` finds the keys that are worth borrowing.
"""
