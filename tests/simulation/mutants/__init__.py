"""Mutants: safeguards of the product, taken out one at a time, in a module for each harm."""
