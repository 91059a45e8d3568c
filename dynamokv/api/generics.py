"""The type variable of the public API: ``V`` for a bucket's values.

The default of ``V`` is ``Any``, so that ``Bucket`` means ``Bucket[Any]`` to a strict type checker.
Only type checkers see the default, because ``typing`` has none before Python 3.13.

A read from a store without ``type=`` returns ``Any``, and not ``Any | None``, which would make its
callers check for None. The overloads for such a store are annotated ``self: Store[Never]``. That
selects ``Store[Any]``, because no other type of value matches ``Never``.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    V = TypeVar("V", default=Any)
else:
    from typing import TypeVar

    V = TypeVar("V")
