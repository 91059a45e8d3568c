"""The life of stored indexes and of typed buckets. Each seed plays two runs, each with a checker.

- *Losses*: ``site.py`` has the ring and its losses, ``run.py`` the application and its operator,
  and ``checker.py`` what they may see.
- *Deploys*: ``classes.py`` has the classes of a typed bucket, ``application.py`` its workers,
  ``deploys.py`` the operator, ``storms.py`` the network faults, and ``ledger.py`` the checker.
"""
