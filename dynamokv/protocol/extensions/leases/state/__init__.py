"""The state of read leases, which every read, write and move has to respect.

Others use it through ``leases.py``. ``extensions/leases/`` has the rules, and exchanges the
messages that begin and end a lease.
"""
