"""The working set: what the core can read of its store without waiting for the disk.

``rows`` keeps single rows, ``ranges`` reads ahead for scans, and ``fetches`` tracks the reads that
other threads do for both. ``runtime/cold_reads`` explains how they keep the event loop from waiting
for the disk.
"""
