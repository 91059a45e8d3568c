"""The request coordinator: runs puts and gets against the replicas of a key, or forwards them.

``put``, ``get`` and ``forward`` each run one request; ``batch`` groups keys into requests.
``quorum`` counts answers. ``pending`` holds all requests in progress and their timers.
``fast_path`` is the route of the usual read.
"""
