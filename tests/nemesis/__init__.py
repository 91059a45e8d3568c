"""Fault injection in the manner of Jepsen: real processes, judged by what their callers saw.

``run`` starts a ``ring`` of processes on ``machines``, and disturbs it with ``faults``. Each
``process`` runs all ``workloads`` through the public API, and writes down its ``history``. Each
workload then checks its part of that history. ``docs/internals/fault-tests.md`` is the manual.

To add a workload, subclass ``Workload`` in ``workloads/``, and list it in ``__init__.py`` there.
Its ``turn`` makes calls, and its ``check`` judges the recorded calls of one key. Test that with
valid and invalid histories in ``test_checkers.py``. To add a fault, write a context manager in
``faults.py``, and list it in ``ALL``.

Under full load, leases and loans seldom pay. So there is a *lull* between faults, and through two
faults in five: the hot workloads go on reading, all write a tenth as much or less, and no event
loop is blocked on purpose. The next fault waits up to 10 s for the clients to have loans again.
Slow holders and borrowers back off for a tenth of the usual time, and the ring begins with four
members, so that members borrow too. A bounded run, or one that leaves out a hot workload, has no
lulls and demands no share of local reads.

With ``--regions``, each region has three members and a spare machine, and packets between regions
are delayed by 30 to 75 ms. A third of the faults cut regions apart. The callers are slower, and add
calls at ``LOCAL_QUORUM`` and ``EACH_QUORUM``. Such a run has no lulls.

Nothing is imported here: a process sets its clock before it imports dynamokv.

Besides a workload's check, a run fails if:

- a process crashes, or a write that was reported as not applied becomes visible;
- the ring does not serve within two minutes of the last repair, or keeps a hint for two more;
- a mere cut between regions fails a call at ``LOCAL_QUORUM``;
- one hanging disk alone fails a get or put at ``QUORUM`` that begins five seconds later;
- too few calls succeeded to check a promise;
- under half of the clients' reads between faults were local, as happens on a starved machine;
- with ``--bounded``, nothing was evicted, or a member's files exceed its bound by a tenth.

The summary reports the longest call beside each kind of fault, but fails no run for it.

A failed run leaves a folder in ``nemesis-findings/``. It has the violations in ``findings.txt``,
the faults in ``faults.log``, and each process's log and calls. ``m2.7`` is the run's seventh
process, on machine ``m2``, and times are seconds since the start. A seed repeats the faults but not
their timing, so narrow the search with ``--faults`` and ``--workloads``.
"""
