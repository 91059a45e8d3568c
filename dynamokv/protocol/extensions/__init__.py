"""The features that are built on Dynamo's design, and are not in its paper.

- ``paxos`` makes atomic keys linearizable. Locks and atomic integers are such keys.
- ``leases`` lets a member answer quorum reads from its own copy.
- ``eviction`` and ``clearing`` remove the entries of caches.
- ``polls`` tells subscribers of changed keys and of published messages.

The module ``state`` adds the parts of these features to the state of a member, and overrides the
extension points of ``NodeState``. The code that implements Dynamo's own design imports nothing from
this package.
"""
