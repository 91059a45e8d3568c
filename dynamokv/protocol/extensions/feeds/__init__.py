"""Long polling: sessions in which a subscriber waits for news (``wire/messages/polls.py``).

``poller`` is the subscriber's side of a session, and ``sessions`` the member's. A client or a
worker passes its polls to one member (``relay``), which polls the owners in turn (``owner_polls``).
"""
