"""Anti-entropy: the owners of a partition compare Merkle trees in the background and exchange the
records that differ.

It also restores records that the local store can no longer read.

- ``trees`` keeps one Merkle tree for each owned partition, and ``tree_builder`` builds them.
- ``scheduler`` chooses which partition is compared with which owner, and when.
- ``exchange`` is the initiating side of a comparison, and ``responder`` the answering side.
- ``damage`` tracks partitions with quarantined ranges until the other owners have restored them.
"""
