"""The modules of release 0.8 that have moved, and that its pickled results and errors name.

A pickle refers to a class by its module. ``api``, ``api.atomic``, ``backup`` and ``wire`` have this
folder in their ``__path__``, so ``dynamokv.api.calls`` finds ``calls.py`` here, which imports the
class from its present place. Nothing else may import these files.
"""
