"""Calls that Python allows and that cannot mean what they say are refused, with the reason.

``batch_get("user")`` asked for the keys "u", "s", "e" and "r", since a text is an iterable of
texts. It returned None for each.
"""

from __future__ import annotations

import pytest

import dynamokv


@pytest.mark.parametrize("keys", ["user", b"user"])
def test_a_batch_of_one_text_is_refused(keys: str | bytes) -> None:
    with dynamokv.join("127.0.0.1:0") as kv:
        with pytest.raises(dynamokv.UsageError, match="list of keys"):
            kv.batch_get(keys)  # type: ignore[arg-type]
        with pytest.raises(dynamokv.UsageError, match="list of keys"):
            kv.batch_delete(keys)  # type: ignore[arg-type]
        assert kv.batch_get(["user"]) == {"user": None}
