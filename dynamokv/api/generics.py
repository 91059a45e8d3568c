"""The type variables of the public API: ``V`` for a bucket's values, and ``StatusT``.

The default of ``V`` is ``Any``, so that ``Bucket`` means ``Bucket[Any]`` to a strict type checker.
Only type checkers see the default, because ``typing`` has none before Python 3.13.

A store without ``type=`` returns ``Any``, not ``Any | None``, which would make its callers check
for None. Its overloads are those with ``self: Store[Never]``: only ``Any`` matches ``Never``.

``status()`` returns a ``StatusT``: a ``Status``, unless the caller expects another mapping. No
TypedDict counts as a ``dict[str, Any]``, which is what programs for earlier releases expect. mypy
infers it correctly, but needs a ``type: ignore`` where only the result has a type variable.
"""

from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dynamokv.wire.status import Status

if TYPE_CHECKING:
    from typing_extensions import TypeVar

    V = TypeVar("V", default=Any)
    StatusT = TypeVar("StatusT", bound=Mapping[str, Any], default=Status)
else:
    from typing import TypeVar

    V = TypeVar("V")
    StatusT = Status
