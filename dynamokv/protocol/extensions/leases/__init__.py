"""Read leases let an owner answer reads alone, because no write is acknowledged without it.

A quorum read asks another host, which takes a hundred times as long as a look into local memory.
But an owner cannot simply trust its own record, because the other owners may have acknowledged a
newer write without it. A read lease is their promise not to do that for a short time. Four roles
take part, each with a folder:

- The *holder* has leases from the other owners. Its *copies* are the records that it knows to be
  the latest, and may show without a quorum.
- The *grantor* has given a lease, and so waits for the holder before it answers a write.
- The *lender* is a holder that lets other processes cache its copies, and recalls them at a write.
- The *borrower* is such a process: a client, or a member that does not own the key.

``dispatch.py`` passes events to these roles, and ``facade.py`` is what the rest of the protocol
sees.
``tests/scenarios/write_past_a_holder.txt`` and ``holder_dies.txt`` show each message.

Rules:
    - A holder uses a copy only while it has a lease from every other owner of the key. Only owners
      coordinate writes, so every coordinator knows of the holder. The holder counts a lease from
      when it asked for it. The grantor counts from when it granted it, and for longer, so the lease
      ends at the holder first (``holder/holder.py``, ``grantor/grants.py``).
    - A holder needs no lease from an owner that is away, if the holder and its grantors are still a
      majority. If the absent owner coordinates a write after all, the grantors wait for the holder
      before they confirm that write (``grantor/confirmations.py``).
    - A write is answered only when each holder has confirmed it, or that holder's lease has ended.
      The same applies to every request for an atomic key, even a read. Otherwise one member could
      show a new value, and a holder could show the old value afterwards (``grantor/answers.py``).
      The owner that answers does the waiting. That is the coordinator, or on the fast path the
      caller's member (``fast_path/``).
    - If a write was answered without a holder, the holder's lease is not renewed. Its next lease
      has a new *generation* number, which tells the holder to drop all copies. If no write was
      answered in the gap between two leases, the holder keeps its copies.
    - A record becomes a copy when it is found to equal the grantors' records
      (``holder/comparison.py``), or the result of a quorum read, under the present generations. The
      record of an ordinary key then stays a copy through the key's writes, until the holder misses
      a write. The record of an atomic key stops being a copy at each Paxos proposal, until that
      write is answered (``holder/leased_records.py``).
    - A member that starts assumes that all other owners hold a lease from it, until they have heard
      of its restart. By then, its runtime has closed the *read table* of its earlier run: the cache
      of copies that other threads and processes read.
    - When a member shuts down, it closes its read table before it returns its leases.
    - A lease is granted under one topology, and a partition that is moving to new owners has no
      copies. New owners do not fetch a partition from a member while a lease that this member
      granted under an earlier topology is running. So when the new owners begin to coordinate, each
      former owner has either learned of the move or lacks a lease, and shows no copies.
    - A lender recalls its borrowers' copies before it confirms or answers anything newer, so
      coordinators need not know of borrowers (``lender/loans.py``).
    - Locks have no copies, and never wait for a holder.

Sources: Megastore (Baker and others, CIDR 2011), Paxos quorum leases (Moraru and others, SoCC
2014), the client cache of Chubby (Burrows, OSDI 2006).
"""
