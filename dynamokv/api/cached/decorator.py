"""The decorator that ``kv.cached(...)`` returns."""

from __future__ import annotations

from collections.abc import Callable
from datetime import timedelta
from typing import Any


class CacheDecorator:
    """The result of ``kv.cached(...)``."""

    def __init__(
        self,
        store: Any,
        ttl: float | timedelta | None,
        key: Callable[..., object] | None,
        name: str | None,
        lock_ttl: float | timedelta,
    ) -> None:
        raise NotImplementedError
