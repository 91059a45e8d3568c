"""Atomic keys: each is a linearizable register, decided by a majority of its owners.

This is Paxos in the form of CASPaxos (Rystsov, 2018): a coordinator *claims* a key, which shows it
the latest value, and *proposes* the next one. A ballot takes the place of a ballot. It is promised
for a whole partition, so a coordinator that claims one key after the other does not outbid itself.

::

    coordinator              owners
    Prepare, ballot T    ->      refuse lower ballots from now on; what is there?
    Accept, ballot T  ->      store the new value

Rules:
    - *A majority promises, then a majority accepts.* Two majorities share an owner. So a
      coordinator finds every value that was decided, and no value of a lower ballot is decided
      afterwards.
    - *Promises are durable* before they are answered, also the coordinator's own. A node that may
      have lost something refuses all ballots so far (``extensions/paxos/ballots.py``).
    - *An owner with a damaged partition shows nothing of it* until all others have restored it. The
      first may bring an older value, and the two would be a majority without the decided one.
    - *What was found is proposed again* before it is shown or built upon. It may be on a minority
      only. A later coordinator could miss it then, though a caller has seen it. A read need not do
      that if all owners promise its ballot, and hold the same record.
    - *The value with the highest ballot counts*, and among those the latest. Others are leftovers
      of attempts that were not decided. A record may hold some as siblings.
    - *A coordinator that wrote a key under its present ballot knows it.* No other can have changed
      it since, or proposals under this ballot fail. So the usual write takes one round trip. The
      ballot ends if the coordinator's own disk refuses a proposal, which others may hold and show.
    - *A coordinator that has surveyed a partition under its present ballot knows what it has
      missed.* So the first write of any other key takes one round trip, too (``survey.py``). If its
      majority is far, it surveys all its partitions ahead (``lookahead.py``).
    - *Any owner can read.* A value is decided if a majority holds it, and has promised no later
      ballot than that of the value (``reads.py``).
    - *Both steps are under one version of the partition*, and a ballot begins with that version. So
      after a move, what its next owners decide is above all leftovers that were copied.
    - *Copies ignore promises.* Anti-entropy and moves merge records as for other keys. A copied
      record counts as no acceptance: only answers to ``Accept`` do.
    - Fallback replicas and hints take no part. Anti-entropy restores an owner that missed a value.
    - An expiry takes effect by a decided write, because the clocks of two owners may differ. The
      leases of locks do not depend on wall clocks at all (``lock_timers.py``).
    - *Versions only grow*, whatever the clocks say: they are the fencing tokens of locks.

Other requests go to the first owner that is up, which so keeps its ballot. Those that begin at the
same time share their messages, as long as there is no conflict (``batch.py``). The usual write is
answered by all owners to the member that has its caller (``fast_path/``). If the first owner is
far, a process without a copy has a near owner ask for it (``coordinator/nearest_owner.py``).
"""
