"""The *lender*: a holder of read leases that passes its copies on to other processes.

``lender.py`` grants loans, and ``loans.py`` recalls their keys.
"""
