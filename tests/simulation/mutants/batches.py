"""Mutants of automatic batching: what keeps calls apart that travel together."""

from __future__ import annotations

from typing import Final

from dynamokv.runtime.calls.batcher import Batcher
from tests.runtime.calls import test_batcher
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

BATCHES: Final = (
    Mutant(
        "all reads of a batch get the first record",
        "each caller gets the reply that it would have got alone",
        (Edit(Batcher._reads, "[records[at]]", "[records[0]]"),),
    ),
    Mutant(
        "all writes of a batch get the first receipt",
        "the context of a receipt is that of the caller's own write",
        (Edit(Batcher._writes, "contexts[at : at + 1]", "contexts[:1]"),),
    ),
    Mutant(
        "a batch writes a key twice",
        "before the second write of a key, what waits is begun",
        (Edit(Batcher.add, "if name in self._written:", "if False:"),),
    ),
    Mutant(
        "a put that waits is overtaken",
        "writes of one key keep their order",
        (Edit(Batcher.flush, " and not every_put", ""),),
        trial=shown_by(
            lambda: test_batcher.test_forwarded_puts_collect_behind_a_large_batch("same key")
        ),
    ),
    Mutant(
        "a write with a context joins a batch",
        "the context of a write is its own",
        (Edit(Batcher.add, "not request.contexts and ", ""),),
    ),
    Mutant(
        "a batch that fails tells its first caller",
        "each call has an answer",
        (Edit(Batcher.reply, "in batch.calls:", "in batch.calls[:1]:"),),
    ),
)
