"""A program of release 0.9.0 that uses everything which the changelog's table breaks.

Each function has the name of a mark in that table, such as ``<!-- batch_errors -->``. With
``stepped`` false it is written as the manual of 0.9.0 says, and with ``stepped`` true it has the
step of its row applied. Where 0.9.0 gave a wrong result, such as a query that missed an item, the
form without the step expects that result.

``rows.py`` runs the functions, and ``test_breaks.py`` judges them.
"""
