"""The methods of the blocking classes, generated from their asyncio twins. Do not edit them: change
the twin, and run ``python -m tests.api.generate_blocking``."""
