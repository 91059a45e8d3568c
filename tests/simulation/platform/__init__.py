"""The careless platform (``tests/platform``) over simulated hosts: ``make platform``."""
