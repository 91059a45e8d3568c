"""Read leases: an owner answers reads by itself, for as long as no write can end without it.

Each role has a folder: ``holder``, ``grantor``, ``lender`` and ``borrower``. ``dispatch.py`` passes
events to them, and ``facade.py`` is what the rest of the core sees. The architecture page defines
their words. ``tests/scenarios/write_past_a_holder.txt`` and ``holder_dies.txt`` show each message.

Rules:
    - A holder uses a copy only while it has a lease from every other owner of the key. Only owners
      coordinate writes, so every coordinator knows of it. The holder counts a lease from when it
      asked, and the grantor counts longer, from when it granted (``holder/holder.py``,
      ``grantor/grants.py``).
    - It can go without owners that are away, if its grantors are a majority together with it. They
      wait for it in the place of those owners (``grantor/confirmations.py``).
    - A write is answered only when each holder has confirmed it, or its lease has ended. So is
      every request for an atomic key. Otherwise one member could show a new value, and a holder the
      old one afterwards (``grantor/answers.py``). The owner that answers does the waiting: the
      coordinator, or the caller's member (``fast_path/``).
    - A lease that has missed an answer is not renewed. The next one has a new generation, at which
      the holder drops all copies. A gap in which nothing was missed costs nothing.
    - A record is a copy once it has equalled those of the grantors (``holder/comparison.py``), or
      the result of a quorum read, under the present generations. An ordinary key then stays a
      copy through its writes, until the holder misses one. An atomic key is none from each
      proposal until its write is answered (``holder/leased_records.py``).
    - A member that starts assumes that all other owners hold a lease from it, until they have
      heard of its new run. Its runtime has closed the table of its earlier run by then.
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
