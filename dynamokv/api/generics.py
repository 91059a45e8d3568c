"""The type variable of the public API: ``V`` for a bucket's values.

The default of ``V`` is ``Any``, so that ``Bucket`` means ``Bucket[Any]`` to a strict type checker.
Only type checkers see the default, because ``typing`` has none before Python 3.13.

A store without ``type=`` returns ``Any``, not ``Any | None``, which would make its callers check
for None. Its overloads are those with ``self: Store[Never]``: only ``Any`` matches ``Never``.
"""

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    V = TypeVar("V", default=Any)
else:
    from typing import TypeVar

    V = TypeVar("V")
