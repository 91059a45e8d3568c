"""Joining: which ring a process belongs to, and how it gets its place there.

- ``verdicts`` decides what a process does when it meets another process, which may belong to
  another ring. ``profile`` collects the facts for that decision. ``meetings`` keeps looking for
  such processes as long as a member runs.
- ``remembered`` keeps a copied directory from using the addresses of the original ring.
- ``record_check`` keeps an outdated directory from serving after its member has moved.
- ``seeker`` looks for a ring at the ``seeds``, or creates one (``founding``).
- ``join_server`` adds a process to the ring record, after an ``address_check``. With
  ``address_change``, a member that has moved asks to have its new address recorded.
"""
