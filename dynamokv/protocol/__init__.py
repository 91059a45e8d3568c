"""The protocol core: a state machine that takes events and returns effects. It does no I/O.

No socket, file, thread, clock or random source is imported here, so tests and simulations can
replay every decision.

``node`` is the core of a member, ``client`` that of a process that owns no data; both only
dispatch. ``effects`` defines the events and effects. Each sub-package holds one mechanism.
``replica`` serves requests of all coordinators. The layers are in ``setup.cfg``.
"""
