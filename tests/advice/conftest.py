"""Fixtures of the tests that follow advice."""

from tests.cli.conftest import without_settings

__all__ = ["without_settings"]
