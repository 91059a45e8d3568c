"""The sizes and shapes of the cases' values: the usual ones for seed 0, and otherwise drawn."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any, Final

FIELDS: Final[dict[Any, Callable[[int], Any]]] = {
    int: lambda number: number,
    str: lambda number: f"text {number}",
    float: lambda number: number / 3,
    bool: lambda number: number % 2 == 0,
    str | None: lambda number: f"Größe {number} " * 8 if number % 3 else None,
    list[str]: lambda number: [f"tag {number + it}" for it in range(4)],
    dict[str, list[int]]: lambda number: {"seen": [number, number << 33], "new": []},
}
"""The types of fields, and their values. All fit into JSON, which ``import`` reads."""

USUAL_ITEM: Final = {
    "name": "Ada",
    "city": "London",
    "age": 36,
    "tags": ["chess", "tea"],
    "score": 1.5,
}


def drawn_size(usual: int, seed: int, name: str) -> int:
    """Between a third and twice the usual size."""
    if not seed:
        return usual
    return max(1, round(usual / 3 * 6 ** random.Random(f"{seed} {name} {usual}").random()))


class Shapes:
    """The values of one seed. They are the same in every process.

    Attributes:
        types: those of the fields of a dict, in turn, and of a typed object.
        item: the small dict that fills buckets.
    """

    def __init__(self, seed: int) -> None:
        self._seed, draw = seed, random.Random(seed)
        self.types = draw.choices(list(FIELDS), k=draw.randint(2, 6)) if seed else [int, str, float]
        self.item = self.fields(draw.randint(2, 12)) if seed else USUAL_ITEM
        self._compresses = bool(seed) and draw.random() < 0.5
        self._words = draw.choice(["user:", "", "someone@example.org/"]) if seed else "user:"

    def blob(self, size: int) -> bytes:
        noise = random.Random(self._seed).randbytes(size)
        return noise.hex().encode()[:size] if self._compresses else noise

    def fields(self, count: int, first: int = 0) -> dict[str, Any]:
        makers = [FIELDS[it] for it in self.types]
        return {f"field{it}": makers[it % len(makers)](first + it) for it in range(count)}

    def word(self, number: int) -> str:
        """An item of a set."""
        return f"{self._words}{number}"
