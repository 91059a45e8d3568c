"""All cases, in the order in which they are played. To add one, add it to a module's ``CASES``."""

from typing import Final

from benchmarks.workloads.features.cases import (
    adapters,
    bulk,
    coordination,
    programs,
    structures,
    values,
)

CASES: Final = (
    *values.CASES,
    *structures.CASES,
    *coordination.CASES,
    *adapters.CASES,
    *bulk.CASES,
    *programs.CASES,
    *bulk.LAST_CASES,
)
