"""The protocol core: a state machine that takes events and returns effects. It does no I/O.

No socket, file, thread, clock or random source is imported here, so tests and simulations can
replay every decision. ``node`` is the core of a member, and ``router`` chooses the path of each
request. ``client`` and ``worker`` are the cores of processes that own no data.

Four folders implement Amazon's Dynamo, and other docstrings call them *the Dynamo*. The section
numbers are those of DeCandia et al., "Dynamo", SOSP 2007:

- ``coordinator/`` runs puts and gets against a quorum of replicas (4.5).
- ``replica/`` stores and merges the versions of keys (4.4).
- ``repair/`` has hinted handoff and anti-entropy (4.6, 4.7).
- ``membership/`` detects failures, and adds and removes members (4.8, 4.9).

``extensions/`` has what is built on the Dynamo. ``fast_path/`` serves the usual requests of a
healthy ring in fewer steps. All use ``base/`` and ``overload/``. The import contracts in
``setup.cfg`` keep this order.
"""
