"""A careless platform: it operates a site as Kubernetes would, and knows nothing of the ring.

This is what the simulated platform and the one with real processes share. Each supplies ``Hosts``,
sends requests to ``Platform.ready()``, and asks ``Platform.excuses`` about those that fail.

The platform knows the probes, grace period and disruption budget of the Kubernetes example, and
lets a scale-in end before it stops all hosts. It also has accidents: cloned and outdated disks,
hosts that return after ``recover``, cancelled scale-outs, empty hosts during a reboot, failing DNS,
strangers at known addresses, and open streams at SIGTERM.

An empty host that starts while all others are down is checked once they have been back for 8
seconds.
"""
