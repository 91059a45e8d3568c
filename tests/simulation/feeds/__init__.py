"""The life of a change feed, under load and faults.

``site.py`` has the ring, ``programs.py`` the processes with concurrent calls, ``application.py``
their writes and followers, ``run.py`` the operator, and ``checker.py`` what followers may get.
"""
