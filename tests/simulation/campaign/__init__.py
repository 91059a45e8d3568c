"""Random runs of whole clusters, and what must hold whatever goes wrong.

``python -m tests.simulation campaign --seeds 1000`` plays a thousand of them.

``plan``      what a seed turns on            ``faults*``   what goes wrong
``workload``  what users ask                  ``history``   what happened, with true causality
``checkers``  what must hold                  ``coverage``  what must have come up
``run``       one seed                        ``outcome``   what came of it
``shrink``    a failing plan made small       ``trace``     a run as text
"""
