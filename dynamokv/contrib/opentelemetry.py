"""OpenTelemetry instrumentation: one client span for each call of the application.

The methods that get a span are replaced on their classes, and put back afterwards. So a local read
pays nothing while tracing is off, and tracing reaches the handles that are open already. Nothing
below these methods is replaced: that code reports to the span through ``api/tracing.py``.

A module is patched when it is imported: ``opentelemetry-instrument`` runs before Django has
settings, and must not load unused adapters.
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from contextlib import ExitStack
from functools import wraps
from types import ModuleType
from typing import Any, Final

from dynamokv.contrib.extras import extra
from dynamokv.contrib.opentelemetry_calls import TRACED
from dynamokv.version import VERSION

with extra("opentelemetry"):
    from opentelemetry import trace
    from opentelemetry.instrumentation import instrumentor
    from wrapt import register_post_import_hook

    from dynamokv.contrib.opentelemetry_spans import Function, TracedMethod, Tracing

__all__ = ["DynamoKVInstrumentor"]

SCHEMA_URL: Final = "https://opentelemetry.io/schemas/1.33.0"
"""The first release of the semantic conventions in which those for databases are stable."""


class DynamoKVInstrumentor(instrumentor.BaseInstrumentor):  # type: ignore[misc, name-defined]
    """Traces the calls of all handles, buckets, locks and adapters of this process.

    ``instrument()`` turns tracing on, and takes an optional ``tracer_provider``.
    ``uninstrument()`` turns it off. The spans contain no keys and no values.
    """

    def instrumentation_dependencies(self) -> Collection[str]:
        """No packages, because the instrumentor is part of the one that it traces."""
        return ()

    def _instrument(self, **kwargs: Any) -> None:
        tracer = trace.get_tracer(__name__, VERSION, kwargs.get("tracer_provider"), SCHEMA_URL)
        self._tracing = tracing = Tracing(tracer)
        self._undo = ExitStack()
        for owner in TRACED:
            for name in owner.methods:
                self._patch(owner.path, name, TracedMethod(tracing, owner, name).wrap)

    def _uninstrument(self, **kwargs: Any) -> None:
        self._tracing.is_on = False
        self._undo.close()

    def _patch(self, path: str, name: str, wrap: Callable[[Function], Function]) -> None:
        module_name, _, class_name = path.rpartition(".")
        tracing, undo = self._tracing, self._undo

        def patch(module: ModuleType) -> None:
            if not tracing.is_on:
                return  # an import hook cannot be removed
            owner = getattr(module, class_name)
            original = getattr(owner, name)
            wrapper = wraps(original)(wrap(original))
            undo.callback(_restore, owner, name, wrapper, vars(owner).get(name))
            setattr(owner, name, wrapper)
            # Django's async reads take a thread if they find a method that is not the cache's own.
            if (own := getattr(module, "_OWN_METHODS", {})).get(name) is original:
                own[name] = wrapper
                undo.callback(own.update, {name: original})

        register_post_import_hook(patch, f"dynamokv.{module_name}")


def _restore(owner: object, name: str, wrapper: Function, original: Function | None) -> None:
    if vars(owner).get(name) is not wrapper:
        return  # another tool has wrapped it since, and would lose its own wrapper
    if original is None:
        delattr(owner, name)  # it was inherited
    else:
        setattr(owner, name, original)
