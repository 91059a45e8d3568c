"""Sloppy quorums under network partitions, checked against exact causal histories.

- ``ring.py``: members and clients in regions, and the changes of membership.
- ``histories.py``: the oracle, which checks each stored record and hint.
- ``custody.py``: the rule for letting go, checked at each deletion. Other kinds can use it too.
- ``survival.py``: which acknowledged writes may be missing after members have gone.
- ``users.py``: the calls, and what each level promises.
- ``run.py``: the faults of one seed.
- ``many_splits.py``: a command that measures a busy key's context over many partitions.
"""
