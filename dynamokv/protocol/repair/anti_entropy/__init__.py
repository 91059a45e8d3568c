"""Anti-entropy: the owners of a partition compare Merkle trees in the background and exchange the
records that differ.

It also restores records that the local store can no longer read.

- ``tree_builder`` builds the trees (``replica/trees.py``).
- ``scheduler`` chooses which partition is compared with which owner, and when. ``abroad`` has its
  rules for the owners in other regions.
- ``exchange`` is the initiating side of a comparison, and ``responder`` the answering side.
"""
