"""Earlier releases, taken from the git history, meet this checkout in real processes.

- What any release has stored opens here: ``test_stopped_rings.py`` and ``test_backups.py``.
- A ring of the previous release is upgraded while it runs: ``test_rolling_upgrade.py``.
- Older processes and running rings are refused with a cure: ``test_refusals.py``.
- A program of the previous release works after the changelog's steps: ``test_breaks.py``.

``releases.py`` starts the processes, ``rings.py`` makes rings of them, and ``load.py`` keeps those
busy. ``programs/`` has the code that runs inside the processes.
"""
