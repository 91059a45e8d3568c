"""The fast path: serves the usual requests of a healthy ring with half the CPU time.

A request is *usual* if this member is one of the two or three owners (replicas) of its keys, all of
them are healthy, and its quorum is two. Such a request needs no hints, retries or read repair. So
it starts as a small object that understands only the answers that it expects.

Everything else is left to the *general path*, the operations of ``coordinator/`` and
``extensions/paxos/``, in one of two ways:

- A handler returns ``None``, before the request has had any effect.
- A request under way meets an event that it does not expect: an unusual answer, a timer, a lost
  link or a new topology. The table of pending requests then calls the request's ``full()``, which
  returns the general operation at the same stage.

Both paths give the same records and answers, and tests and simulations compare them. The rules
about owners, versions and load are defined outside this package, and both paths call them.

=====================  ===================================================================
``dispatch.py``        ``FastPath``: the tables of handlers, which are all the router sees
``quorum_of_two.py``   which owners qualify, and the counting of their answers
``get.py``             a get of ordinary keys
``put.py``             a put of ordinary keys
``atomic_routing.py``  chooses this member's role in a request for atomic keys:
``atomic_read.py``     it reads,
``atomic_write.py``    it coordinates a write,
``submitted.py``       or it counts the answers to a write that another owner coordinates
=====================  ===================================================================
"""
