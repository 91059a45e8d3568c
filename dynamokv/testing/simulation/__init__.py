"""Deterministic simulation of whole clusters in one process, in virtual time. The real store,
*core* (the protocol's state machine) and *executor* (which carries out the core's effects) run over
a simulated network, simulated disks and simulated clocks.

The module ``schedule`` is the event queue, and ``clocks`` has the time of each machine. ``network``
and ``testing.disk`` are the sources of faults. A ``machine`` keeps what survives a process,
``process`` is one run of a member or client, and ``cluster`` starts and ends processes. There is no
real thread, socket, file or clock. The same seed gives the same run.
"""
