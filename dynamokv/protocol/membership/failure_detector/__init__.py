"""Failure detector: SWIM probes with Lifeguard's local health, so that a slow member does not
suspect healthy ones.

- ``detector`` is the state machine, and ``probes`` tracks its outstanding probes.
- ``members`` holds the status of each peer, and ``gossip`` spreads updates about it.
- ``reachability`` connects the detector to the node, and selects where requests are sent.
- ``disk_watch`` detects a stall of this member's own disk, which probes do not show.
"""
