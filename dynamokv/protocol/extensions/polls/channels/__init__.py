"""Publish and subscribe: messages that are delivered at most once, and stored nowhere.

A channel has owners like a key. A publisher sends each message to the first owner that it reaches
(``publisher``), which fans it out (``owner``). A member that serves subscribers is subscribed at
all owners (``subscribers``). Messages wait for the next poll in bounded queues (``queues``).
"""
