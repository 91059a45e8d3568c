"""The short path: the usual write, of ordinary and of atomic keys, in one round trip.

A write is usual if all owners of its keys are healthy, and two of them are its quorum. An ordinary
put must have no context. The coordinator of atomic keys must know them, and change them.

Any owner coordinates an ordinary put, and counts the answers of the others. An atomic key has one
coordinator. If the caller is at another owner, all owners answer that member, and the coordinator
keeps nothing::

    caller's member             coordinator                 third owner
    Submit              ->      decides, and logs
    logs                <-      SubmittedAccept            ->      logs
                        <-      Replicated
                        <-------------------------------    Replicated

``roles.py`` has one function for each step of the caller's member and of the coordinator. An owner
stores a write in the same way on both paths (``replica.supersede``).

Rules:
    - A write that is not usual is left to the general path before it has had any effect.
    - A write under way expects only confirmations. At any other event it goes on as a general
      operation (``write.py``). So it does when its deadline comes near, which the periodic sweep of
      ``coordinator/pending.py`` finds.
    - Both paths give the same records and answers. Tests and simulations compare the two.
    - No rule about owners, versions or load is repeated here. Each is called where it is defined,
      so that the paths cannot diverge.
    - Paxos is unchanged: the write is decided when the coordinator and one more owner have stored
      it. An owner serves a ``SubmittedAccept`` as an ``Accept`` of the caller's member.
    - That member then waits for the holders of read leases. It is an owner, so it is their grantor.
      For a holder that goes without it, the other owners wait, the coordinator among them
      (``extensions/leases/confirmations.py``).
    - The coordinator serves any other submitted write on the general path, and answers it itself.
"""
