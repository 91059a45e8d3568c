"""Deterministic simulation of whole rings. ``docs/internals/fault-tests.md`` says how to run it.

This is how to extend it. Files without a folder are in ``campaign/``.

- *A fault* is a subclass of ``Family`` in one of ``faults_*.py``, appended to the list in
  ``faults.py``. ``strike`` injects it once, and ``end`` undoes what can be undone. It draws only
  from ``self.random``, and sets ``lossy`` if it destroys data. Other attributes of ``Family`` turn
  off further checks. ``tests/simulation/test_campaign.py`` runs each fault alone.
- *A setting* that runs should vary is a field of ``Plan``. Pick it in ``draw`` with a generator of
  its own, such as ``Random(f"{seed} plan pages")``, and pass it on in ``World._settings``.
- *A checker* is a subclass of ``Checker`` in ``campaign/checkers/``, listed in ``all_checkers``.
  One that inspects processes at each step also has ``watch``, and is registered in ``run.py``. A
  new invariant goes into ``findings.py``. Observe the facts (``inspection.py``) instead of trusting
  the code under test. Test it with invalid histories and unusual valid ones, built by ``Story``, in
  ``tests/simulation/test_checkers.py``.
- *An application* is a subclass of ``Application``, listed in ``world.APPLICATIONS``. Its ``name``
  is the field of ``Plan`` with the number of its users. ``begin`` starts those, and ``check`` runs
  after healing. ``Host.run`` makes a call of the API, and reports it to the checkers of all keys.
- *An event* of the core goes at the end of ``_KINDS`` in ``tests/support/fingerprint.py``, and into
  ``_event`` in ``trace.py``. There, an effect goes into ``_effect``, what a write releases into
  ``_after``, and a message into ``_words`` if its fields say more than its name.
- *A rare state* that campaigns must reach goes into ``STATES`` in ``coverage.py``. Count it there,
  or by a counter of the node.
- *A kind* of simulation is a row of ``KINDS`` in ``tests/simulation/kinds.py``.
- *A safeguard* gets a test that fails without it. One that needs several rare events at once gets a
  scripted schedule, as in ``tests/simulation/schedules/``. Only a central safeguard against lost
  writes, stale reads or split rings also gets a ``Mutant`` in ``tests/simulation/mutants/``.
"""
