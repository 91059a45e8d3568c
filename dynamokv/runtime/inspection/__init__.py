"""Introspection: what a process tells ``explain``, ``buckets`` and ``top``.

The process that runs such a call or command sends each member an ``Inspect``, and joins the answers
(``api/inspection``). A member answers from its store (``stored``), and from what it has observed
(``member``). Local reads and the duration of a call are known only where the call is made, so each
worker and client reports them to one member (``reporter``).
"""
