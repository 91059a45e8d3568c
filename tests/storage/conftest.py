"""The conformance tests have no markers, because a user's project would not know them."""

from __future__ import annotations

import pytest

SLOW = ("after_a_crash", "during", "may_be_large", "random_batches", "reopening", "member", "disk")


def pytest_itemcollected(item: pytest.Item) -> None:
    module = getattr(getattr(item, "function", None), "__module__", "")
    if module == "dynamokv.testing.conformance":
        item.add_marker("unmeasured")
        if any(words in item.name for words in SLOW):
            item.add_marker("slow")
