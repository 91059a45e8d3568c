"""What a span says about a traced call: its operation, its bucket, and which errors mean a miss.

Each function gets the ``TracedClass`` that a class has declared with ``@traced``. In that
declaration, ``methods`` lists the traced methods. ``store`` names the attribute in which an
instance keeps its dynamokv handle. It is ``""`` if the instance is itself a handle, and None if the
instance has no handle. ``cache`` is set only for a cache adapter.
"""

from __future__ import annotations

from typing import Any, Final

from dynamokv.api.for_adapters.internals import Internals
from dynamokv.api.plumbing.tracing import TracedClass

_OPERATIONS: Final = {
    "__contains__": "contains",
    "__delitem__": "delete",
    "__exit__": "release",
    "__aexit__": "release",
    "call": "cached",
    "call_async": "cached",
    "_delete": "invalidate",
    "_delete_all": "invalidate_all",
}

CALLBACKS: Final = {"update": "fn", "transact": "fn", "get_or_set": "default", "cached": "compute"}
"""The operations that run a function of the application, and the parameter that takes it."""

MISSES: Final = {
    "delete": KeyError,
    **dict.fromkeys(("incr", "decr", "incr_version", "decr_version"), ValueError),
}
"""The operations that report a missing key with an exception. That is an answer, not a failure."""


def operation_of(owner: TracedClass, method: str) -> str:
    """The name of a method in spans. Django's ``aget`` is ``get``."""
    is_twin = method.startswith("a") and method[1:] in owner.methods
    return method[1:] if is_twin else _OPERATIONS.get(method, method)


def store_of(owner: TracedClass, instance: Any) -> Any:
    """The handle or bucket that an instance uses, or None."""
    if owner.store is None:
        return None
    return getattr(instance, owner.store) if owner.store else instance


def bucket_of(owner: TracedClass, instance: Any) -> str:
    """The name of the bucket that an instance uses, or ``""``."""
    if owner.cache:
        # A prefix that a function computes is left out: it may name a user, as a key may.
        prefix = instance.key_prefix
        return f"{owner.cache}:{prefix}" if prefix and type(prefix) is str else owner.cache
    store = store_of(owner, instance)
    return "" if store is None else Internals(store).scope.bucket
