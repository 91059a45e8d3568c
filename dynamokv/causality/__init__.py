"""Causality: hybrid logical clocks, and version vectors with dots. Pure functions; ``records``
encodes their values."""
