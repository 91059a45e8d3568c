"""Client spans by OpenTelemetry's conventions for databases, and the wrappers that make them.

``TracedMethod.wrap`` replaces one method of a class that is declared with ``@traced``. That
declaration, called ``owner`` here, says which methods only read, and which are lazy. A lazy method
returns an iterator (``listings``) or a generator of requests (``generators``). Its span lasts until
the iterator or generator is exhausted.

Rules:
    - Only the outermost call gets a span. The running call is kept in a context variable. So a
      nested call can tell that it needs no span, and other threads and tasks are not affected.
    - A read is marked as local if this host's memory answered it, without a wait for any member.
    - What is known before the call is set at the start of its span, where samplers can see it.
    - A span records only the class of an error, because the message may contain a key.
    - A span is OpenTelemetry's current span only while a function of the application runs in it.
      A handle's first call starts background tasks, which would otherwise inherit that call's span,
      and keep it for as long as the handle is open.
"""

from __future__ import annotations

import inspect
from collections.abc import AsyncGenerator, Generator, KeysView
from contextlib import aclosing, closing
from functools import partial
from typing import Any, Final

from opentelemetry import context, trace
from opentelemetry.instrumentation.utils import is_instrumentation_enabled

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.listings.iterators import AsyncPagedIterator, PagedIterator
from dynamokv.api.plumbing.tracing import Function, TracedClass, is_background, traced_call
from dynamokv.api.receipts import BatchResult, Entry, Receipt
from dynamokv.contrib.opentelemetry_calls import (
    CALLBACKS,
    MISSES,
    bucket_of,
    operation_of,
    store_of,
)
from dynamokv.errors import BatchError

_END: Final = object()


class CallSpan:
    """The span of one call. What runs within ``with`` is part of that call. Some calls report a
    missing key by an exception, which is no failure. ``miss`` is the class of that exception, or
    None."""

    def __init__(self, span: trace.Span, miss: type | None) -> None:
        self.span = span
        self.is_over = False
        self.may_be_local = True
        self._miss = miss
        self._callback_failed = False

    def __enter__(self) -> None:
        traced_call.set(self)

    def __exit__(self, _class: object, error: BaseException | None, _traceback: object) -> None:
        # The garbage collector may close an abandoned coroutine in the middle of another call. That
        # other call must stay the current one.
        if traced_call.get() is self:
            traced_call.set(None)
        if error is not None:
            self.note_error(error)

    def note_wait(self) -> None:
        """The API calls this, through ``traced_call``, if a call is not answered from local
        memory."""
        self.may_be_local = False

    def note_error(self, error: BaseException) -> None:
        """Mark the span as failed. A cancellation, a missing key and an error in the application's
        own function are no failures of the call."""
        if self.is_over:
            return  # from a task that has outlived the call
        self.may_be_local = False
        kind = type(error.__cause__ if isinstance(error, BatchError) else error)
        if isinstance(error, Exception) and kind is not self._miss and not self._callback_failed:
            name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
            self.span.set_attribute("error.type", name)
            self.span.set_status(trace.StatusCode.ERROR)

    def checked(self, result: Any) -> Any:
        """Note on the span what the result shows, and return the result. A batch counts as failed
        if one of its keys has failed."""
        if type(result) is BatchResult and result.errors:
            self.note_error(next(iter(result.errors.values())))
        receipt = result.receipt if type(result) is Entry else result
        if type(receipt) is Receipt and receipt.sloppy:
            self.span.set_attribute("dynamokv.sloppy", True)
        return result

    def call_back(self, function: Function, *args: Any) -> Any:
        """Run a function of the application, whose calls get spans below this one."""
        token = self._enter_callback()
        try:
            result = function(*args)
        finally:
            context.detach(token)
        return self._callback_returned(result)

    async def await_back(self, function: Function, *args: Any) -> Any:
        """``call_back`` for a coroutine function."""
        token = self._enter_callback()
        try:
            result = await function(*args)
        finally:
            context.detach(token)
        return self._callback_returned(result)

    def _enter_callback(self) -> Any:
        self.may_be_local = False
        self._callback_failed = True  # until it has returned
        traced_call.set(None)
        return context.attach(trace.set_span_in_context(self.span))

    def _callback_returned(self, result: Any) -> Any:
        self._callback_failed = False
        traced_call.set(self)
        return result


class Tracing:
    """The state of one ``instrument()``."""

    def __init__(self, tracer: trace.Tracer) -> None:
        self.tracer = tracer
        self.is_on = True
        """False after ``uninstrument()``. A wrapper can still be called then, if the application
        has kept a bound method."""

    def wants_span(self) -> bool:
        """Whether a call that begins now gets a span."""
        call = traced_call.get()  # a task inherits the call that started it, and may outlive it
        is_nested = isinstance(call, CallSpan) and not call.is_over
        # ``is_background`` is true on an adapter's own threads, whose calls get no spans.
        return (
            self.is_on and not (is_nested or is_background.get()) and is_instrumentation_enabled()
        )


class TracedMethod:
    """Gives each call of one method a span."""

    def __init__(self, tracing: Tracing, owner: TracedClass, name: str) -> None:
        self._tracing = tracing
        self._owner = owner
        self._name = name
        self._operation = operation = operation_of(owner, name)
        self._is_read = name in owner.reads.split()
        self._is_batch = operation.startswith("batch_") or operation.endswith(("_many", "mget"))

    def wrap(self, method: Function) -> Function:
        """The method's replacement. It is a coroutine function if the method is one."""
        inner = self._with_callback(method)
        wants_span = self._tracing.wants_span

        def blocking(instance: Any, /, *args: Any, **kwargs: Any) -> Any:
            if not wants_span():
                return method(instance, *args, **kwargs)
            call = self._begin(instance, args)
            try:
                with call:
                    return call.checked(inner(instance, *args, **kwargs))
            finally:
                self._end(call, instance)

        async def awaited(instance: Any, /, *args: Any, **kwargs: Any) -> Any:
            if not wants_span():
                return await method(instance, *args, **kwargs)
            call = self._begin(instance, args)
            try:
                with call:
                    return call.checked(await inner(instance, *args, **kwargs))
            finally:
                self._end(call, instance)

        def lazy(instance: Any, /, *args: Any, **kwargs: Any) -> Any:
            steps = method(instance, *args, **kwargs)
            if not wants_span():
                return steps
            if self._name in self._owner.generators.split():
                return self._run(instance, steps)
            if isinstance(steps, PagedIterator):
                return PagedIterator(self._list(instance, steps.pages))
            if isinstance(steps, AsyncPagedIterator):
                return AsyncPagedIterator(self._list_async(instance, steps.pages))
            return (self._list_async if inspect.isasyncgen(steps) else self._list)(instance, steps)

        if self._name in f"{self._owner.listings} {self._owner.generators}".split():
            return lazy
        return awaited if inspect.iscoroutinefunction(method) else blocking

    def _with_callback(self, method: Function) -> Function:
        """If the method takes a function of the application, run that function with the call's span
        as the current span."""
        if (name := CALLBACKS.get(self._operation)) is None:
            return method
        position = list(inspect.signature(method).parameters).index(name)
        may_await = self._name == "transact" and inspect.iscoroutinefunction(method)

        # ``call_async`` is the lookup of a cached coroutine function, so it always awaits its
        # callback. The asyncio ``transact`` takes either kind of function.
        def traced(function: Function) -> Function:
            awaits = self._name == "call_async" or (
                may_await and inspect.iscoroutinefunction(function)
            )
            run: Function = CallSpan.await_back if awaits else CallSpan.call_back
            return partial(run, traced_call.get(), function)

        def wrapper(*args: Any, **kwargs: Any) -> Any:
            if callable(kwargs.get(name)):
                kwargs[name] = traced(kwargs[name])
            elif len(args) > position and callable(args[position]):
                args = (*args[:position], traced(args[position]), *args[position + 1 :])
            return method(*args, **kwargs)

        return wrapper

    def _list(self, instance: Any, items: Any) -> Generator[Any]:
        """Yield the items of a listing under one span. Only the fetching of an item is part of the
        call, so what the application does between two items gets spans of its own."""
        call = self._begin(instance)
        try:
            with closing(items):
                while True:
                    with call:
                        item = next(items, _END)
                    if item is _END:
                        return
                    yield item
        finally:
            self._end(call, instance)

    async def _list_async(self, instance: Any, items: Any) -> AsyncGenerator[Any]:
        call = self._begin(instance)
        try:
            async with aclosing(items):
                while True:
                    with call:
                        item = await anext(items, _END)
                    if item is _END:
                        return
                    yield item
        finally:
            self._end(call, instance)

    def _run(self, instance: Any, steps: Any) -> Generator[Any, Any, Any]:
        """Run a generator of requests under one span, and return its result."""
        call = self._begin(instance)
        try:
            with call:
                return (yield from steps)
        except GeneratorExit as closed:
            # If a request raises, the code that runs this generator closes it while handling that
            # error. So the real error is the context of the ``GeneratorExit``.
            call.note_error(closed.__context__ or closed)
            raise
        finally:
            self._end(call, instance)

    def _begin(self, instance: Any, args: tuple[Any, ...] = ()) -> CallSpan:
        name = self._operation
        attributes: dict[str, str | int] = {"db.system.name": "dynamokv", "db.operation.name": name}
        if ring := _ring_name(store_of(self._owner, instance)):
            attributes["db.namespace"] = ring
        if bucket := bucket_of(self._owner, instance):
            attributes["db.collection.name"] = bucket
            name = f"{name} {bucket}"
        if self._is_batch and args and (size := _batch_size(args)) > 1:
            attributes["db.operation.batch.size"] = size
        tracing = self._tracing
        span = tracing.tracer.start_span(name, kind=trace.SpanKind.CLIENT, attributes=attributes)
        return CallSpan(span, MISSES.get(self._operation))

    def _end(self, call: CallSpan, instance: Any) -> None:
        call.is_over = True
        span = call.span
        if span.is_recording():
            is_local = self._is_read and call.may_be_local
            span.set_attribute("dynamokv.local", is_local)
            if ring := _ring_name(store_of(self._owner, instance)):
                span.set_attribute("db.namespace", ring)  # the first call has opened the store
        span.end()


def _batch_size(args: tuple[Any, ...]) -> int:
    """The number of keys in a batch, or 0 if it is unknown. Only plain collections are counted:
    ``len`` would run a lazy query, and counting would use up an iterator."""
    kind = type(args[0])
    if kind is str:
        return len(args)  # cachelib takes each key as an argument
    return len(args[0]) if issubclass(kind, (list, tuple, set, frozenset, dict, KeysView)) else 0


def _ring_name(store: Any) -> str:
    """The name of the ring. Until the store is open, the name is taken from its settings."""
    if store is None:
        return ""
    internals = Internals(store)
    return (internals.known_topology() or internals.scope).cluster
