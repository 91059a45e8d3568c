"""Deterministic simulation of whole rings. ``docs/internals/fault-tests.md`` says how to run it.

This is how to extend it. Files without a folder are in ``campaign/``.

- *A fault* is a subclass of ``Family``, or of ``Round`` if it has several steps, listed in
  ``faults/__init__.py``. It draws only from ``self.random``. Its attributes say which layouts it
  needs, and what it excuses. ``tests/simulation/test_campaign.py`` runs each fault alone.
- *A setting* that runs should vary is a field of ``Plan``, with its choices in ``presets.py``.
- *A checker* is a subclass of ``Checker`` in ``campaign/checkers/``, listed in ``all_checkers``.
  One that inspects processes at each step also has ``watch``, and is registered in ``run.py``. A
  new invariant goes into ``findings.py``. Observe the facts (``inspection.py``) instead of trusting
  the code under test. Test it with invalid histories and unusual valid ones, built by ``Story``, in
  ``tests/simulation/test_checkers.py``.
- *An application* is a subclass of ``Application``. The page above has an example.
- *An event* of the core goes at the end of ``_KINDS`` in ``tests/support/fingerprint.py``, and into
  ``_event`` in ``trace.py``. There, an effect goes into ``_effect``, what a write releases into
  ``_after``, and a message into ``_words`` if its fields say more than its name.
- *A rare state* that campaigns must reach goes into ``STATES`` in ``coverage.py``. Count it there,
  or by a counter of the node.
- *A format of the ring record* that is no longer written gets a row in ``old_records.py``.
- *A kind* of simulation is a row of ``PRESETS`` in ``presets.py``. One with its own world is a
  row of ``KINDS`` in ``tests/simulation/kinds.py``.
- *A safeguard* gets a test that fails without it. One that needs several rare events at once gets a
  scripted schedule, as in ``tests/simulation/schedules/``. Only a central safeguard against lost
  writes, stale reads or split rings also gets a ``Mutant`` in ``tests/simulation/mutants/``.
"""
