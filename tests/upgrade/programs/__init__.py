"""Code that runs in the processes of any release.

It imports nothing of the other tests, and at its top only those names of dynamokv that all releases
have. Most functions take a handle first, and are called with ``Remote.run``.
"""
