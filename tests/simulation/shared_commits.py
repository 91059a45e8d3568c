"""Counts the shared commits of a run, which no message tells from other transactions."""

from collections import Counter
from typing import Final
from unittest.mock import patch

from dynamokv.api.indexes.shared_commits import SharedCommit

SHARED: Final = "shared commits"

RARE_STATES: Final = (
    *(SHARED, "shared commits of one key", "shared commits taken over"),
    *("shared commits that lost", "writes left out of a shared commit"),
)


def shared_commits_counted(happened: Counter[str]):
    """A context in which the ``RARE_STATES`` are counted."""
    commit = SharedCommit._commit

    def counting(self):
        yield from commit(self)
        answered = sum(it.answer is not None for it in self._writes)
        happened[SHARED] += answered > 1
        happened["shared commits of one key"] += bool(answered and self._space.replaced)
        happened["shared commits taken over"] += self.leader.has_left
        happened["shared commits that lost"] += bool(self._answers and not answered)
        happened["writes left out of a shared commit"] += len(self._writes) - len(self._answers)

    return patch.object(SharedCommit, "_commit", counting)
