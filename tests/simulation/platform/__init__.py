"""The careless platform (``tests/platform``) over simulated hosts: ``make sim KIND=platform``."""
