"""Read leases: an owner answers reads by itself, for as long as no write can end without it.

A quorum read asks another host, which takes a hundred times as long as a look into local memory.
But an owner cannot simply trust its own record, because the other owners may have acknowledged a
newer write without it. A read lease is their promise not to do that for a short time. Four roles
take part, each with a folder:

- The *holder* has leases from the other owners. Its *copies* are the records that it knows to be
  the latest, and may show without a quorum.
- The *grantor* has given a lease, and so waits for the holder before it answers a write.
- The *lender* is a holder that lets other processes cache its copies, and recalls them at a write.
- The *borrower* is such a process: a client, or a member that does not own the key.

``dispatch.py`` passes events to them, and ``facade.py`` is what the rest of the core sees.
``tests/scenarios/write_past_a_holder.txt`` and ``holder_dies.txt`` show each message.

Rules:
    - A holder uses a copy only while it has a lease from every other owner of the key. Only owners
      coordinate writes, so every coordinator knows of it. The holder counts a lease from when it
      asked, and the grantor counts longer, from when it granted (``holder/holder.py``,
      ``grantor/grants.py``).
    - A holder needs no lease from an owner that is away, if the holder and its grantors are still a
      majority. The grantors then wait for the holder in the writes that the absent owner
      coordinates (``grantor/confirmations.py``).
    - A write is answered only when each holder has confirmed it, or its lease has ended. So is
      every request for an atomic key. Otherwise one member could show a new value, and a holder the
      old one afterwards (``grantor/answers.py``). The owner that answers does the waiting: the
      coordinator, or the caller's member (``fast_path/``).
    - If a write was answered without a holder, its lease is not renewed. The next lease has a new
      *generation* number, at which the holder drops all copies. A gap between two leases costs
      nothing if no write was answered in it.
    - A record is a copy once it has equalled those of the grantors (``holder/comparison.py``), or
      the result of a quorum read, under the present generations. An ordinary key then stays a copy
      through its writes, until the holder misses one. An atomic key stops being a copy at each
      proposal, until that write is answered (``holder/leased_records.py``).
    - A member that starts assumes that all other owners hold a lease from it, until they have heard
      of its restart. By then, its runtime has closed the *read table* of its earlier run: the cache
      of copies that other threads and processes read.
    - A member that closes first closes its table, and then returns its leases.
    - A lease is granted under one topology, and a moving partition has no copies. A member is no
      source for a move while a lease of an earlier topology runs. So when new owners begin to
      coordinate, each former owner has learned of the move, or lacks a lease.
    - A lender recalls its borrowers' copies before it confirms or answers anything newer, so
      coordinators need not know of borrowers (``lender/loans.py``).
    - Locks have no copies, and never wait for a holder.

Sources: Megastore (Baker and others, CIDR 2011), Paxos quorum leases (Moraru and others, SoCC
2014), the client cache of Chubby (Burrows, OSDI 2006).
"""
