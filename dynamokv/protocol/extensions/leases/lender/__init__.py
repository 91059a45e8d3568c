"""The *lender*: a holder of read leases that lets other processes cache some of its records.

``lender.py`` grants these permissions, the *loans*. ``loans.py`` keeps track of the lent keys, and
recalls a key from its borrowers before it changes.
"""
