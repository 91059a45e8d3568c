"""The life of stored indexes: deploys, losses, restores and new rings, under one checker.

``site.py`` has the ring and its losses, ``run.py`` the application and its operator, and
``checker.py`` what they may see.
"""
