"""Fixtures of the commands' tests."""

from __future__ import annotations

import os

import pytest

from tests.documents import clean_environment


@pytest.fixture
def without_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the developer's own settings from the environment."""
    for name in set(os.environ) - set(clean_environment()):
        monkeypatch.delenv(name)
