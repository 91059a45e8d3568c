"""The checkers that ``docs/promises.md`` names, as far as no other folder has them."""
