"""A careless platform: it operates a site as Kubernetes would, and knows nothing of the ring.

This is what the simulated platform and the one with real processes share. Each supplies ``Hosts``,
sends requests to ``Platform.ready()``, and asks ``Platform.excuses`` about those that fail.
"""
