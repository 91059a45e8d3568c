"""The one place that knows application servers: which program runs this process, and why it ends.

``detection`` picks a ``Program``. A server that needs rules of its own has a file with a subclass.
"""
