"""Watches of keys and publish/subscribe channels, both by long polling.

A poll has a *kind*: what it subscribes to. A subscriber keeps one ``Poll`` waiting at a member,
which answers with ``News`` when something has happened, or when the poll has waited long enough.
Then the next poll follows. This series of polls is a *session*. There are two hops, each with its
own sessions::

    application --Poll--> any member --Poll--> each owner of the key or channel

The files::

    poller, sessions    the subscriber's side and the member's side of any session
    client, relay       the first hop, from a client or a worker
    owner_polls         the second hop
    server              passes a member's polls to the four kinds in ``watch/`` and ``channels/``
    page_forward        how a client forwards the pages of a listing (this uses no polls)
"""
