"""Joining: which ring a process belongs to, and how it gets its place there.

- ``verdicts`` is the table that the other modules consult when two processes meet. ``profile`` has
  the facts that it needs, and ``meetings`` asks for as long as a member runs.
- ``remembered`` keeps a copied directory from using the addresses of the original ring.
- ``record_check`` keeps an outdated directory from serving after its member has moved.
- ``seeker`` looks for a ring at the ``seeds``, or creates one (``founding``).
- ``join_server`` grants places, after an ``address_check``. ``address_change`` asks for a new one.
"""
