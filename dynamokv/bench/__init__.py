"""What ``dynamokv bench`` shares with the repository's benchmarks. It is not public API.

``load`` generates load, ``ycsb`` defines the workloads, and ``child`` runs them in other processes.
They import nothing else of dynamokv, so they can also drive other stores and other revisions.
"""
