"""OpenTelemetry instrumentation: one client span for each call of the application.

It wraps the methods that are registered in ``api/plumbing/tracing.py``. It imports no adapter,
because ``opentelemetry-instrument`` loads this module before Django has its settings.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any, Final

from dynamokv.api.plumbing.tracing import attach, detach
from dynamokv.contrib.extras import extra
from dynamokv.version import VERSION

with extra("opentelemetry"):
    from opentelemetry import trace
    from opentelemetry.instrumentation import instrumentor

    from dynamokv.contrib.opentelemetry_spans import TracedMethod, Tracing

__all__ = ["DynamoKVInstrumentor"]

SCHEMA_URL: Final = "https://opentelemetry.io/schemas/1.33.0"
"""The first release of the semantic conventions in which those for databases are stable."""


class DynamoKVInstrumentor(instrumentor.BaseInstrumentor):
    """Traces the calls of all handles, buckets, locks and adapters of this process.

    ``instrument()`` turns tracing on, and takes an optional ``tracer_provider``.
    ``uninstrument()`` turns it off. The spans contain no keys and no values.
    """

    def instrumentation_dependencies(self) -> Collection[str]:
        """No packages are required, because the instrumentor is part of dynamokv itself."""
        return ()

    def _instrument(self, **kwargs: Any) -> None:
        tracer = trace.get_tracer(__name__, VERSION, kwargs.get("tracer_provider"), SCHEMA_URL)
        self._tracing = tracing = Tracing(tracer)
        # ``attach`` replaces each traced method of a class (``owner``) by what this returns.
        attach(lambda owner, name, method: TracedMethod(tracing, owner, name).wrap(method))

    def _uninstrument(self, **kwargs: Any) -> None:
        # ``detach`` restores the methods. But the application may have kept a bound method that is
        # still wrapped, so the wrappers are turned off too.
        self._tracing.is_on = False
        detach()
