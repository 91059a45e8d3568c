"""The definition of a secondary index: which keys a value has in it.

An index is defined by field names, which any process can apply, or by a function of the
application.

Rules:
    - The keys of an index by fields depend on the stored bytes alone, and not on the ``type`` or
      the serializer of a handle. Otherwise two processes would keep the same index differently.
    - A ``type`` that would make such an index wrong is refused (``class_admission.py``).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, Final

from dynamokv.errors import UsageError, repr_of

ELEMENTS_MAX: Final = 100
"""The most distinct elements that a list may have in an index by ``each``. Each element needs a key
in the index, and one transaction has to lock all these keys."""


class Index[V = Any]:
    """A secondary index, which exists once ``create_index`` has stored it. It takes one of
    ``field``, ``each`` and ``key``.

    A field is named by its path, such as ``"address.city"``, and may hold anything that
    ``sort_key`` takes. If a field is missing or None, or the value is no dict, the index leaves the
    item out. A write raises ``UsageError`` if the field holds something that ``sort_key`` refuses,
    such as a dict, or if the path leads through a list.

    Fields are those of the stored value. For a dataclass or a pydantic model, these are the fields
    that a bucket without ``type`` would read. An index by fields needs the default serializer; with
    another serializer, use ``key``. A ``type`` that would make the index wrong, for example by
    renaming the field or changing its type, gets ``UsageError``.

    Args:
        name: what ``query`` and ``check_index`` call it.
        key: takes a value, and returns its partition key, or the tuple of its partition key and its
            sort key. Each may be anything that ``sort_key`` takes. With None for either, the index
            leaves the item out. The result must depend on the value alone. A function is never
            stored, so each process that writes or queries must pass it in ``indexes=``.
        field: the field by which ``query`` finds an item.
        each: a field with a list, tuple or set. ``query`` finds the item by each of its elements,
            of which at most 100 may be distinct.
        sort_by: the field, or a list of fields, by which the matches are sorted.
        unique: a write raises ``UniqueViolation`` if another item has the same keys, including
            those of ``sort_by``.
        staged: set it in ``indexes=`` if only a later deploy will call ``create_index``. Writes are
            then accepted while the index does not exist yet, even if it is unique.
    """

    def __init__(
        self,
        name: str,
        key: Callable[[V], object] | None = None,
        *,
        field: str | None = None,
        each: str | None = None,
        sort_by: str | Sequence[str] | None = None,
        unique: bool = False,
        staged: bool = False,
    ) -> None:
        is_named = isinstance(name, str) and name
        has_one_source = len([it for it in (key, field, each) if it is not None]) == 1
        if not (is_named and has_one_source and (key is None or callable(key))):
            raise UsageError(
                "an index takes a name, and one of field=, each= and a function, as in "
                "Index('email', field='email') or Index('email', lambda user: user['email']). "
                "For a range over all items, let the function return ('all', sort key)"
            )
        for option, given in ("unique", unique), ("staged", staged):
            if type(given) is not bool:
                raise UsageError(f"{option} must be True or False, not {repr_of(given):.60}")
        order: Any = () if sort_by is None else sort_by
        self.name = name
        self.key = key
        self.field = field
        self.each = each
        self.unique = unique
        self.staged = staged
        self.sort_by: tuple[str, ...] = (*order,) if isinstance(order, (list, tuple)) else (order,)
        if key is not None and self.sort_by:
            raise UsageError(
                "an index by a function takes no sort_by: return (partition key, sort key)"
            )
        paths = [] if key is not None else [each if field is None else field, *self.sort_by]
        self._paths = [*map(_steps_of, paths)]
        if any(it.startswith("-") for it in self.sort_by):  # it would leave out every item
            raise UsageError(
                f"sort_by={sort_by!r} takes no minus sign: leave it out, and query with "
                "reverse=True. For a field whose name begins with one, use a function"
            )

    def __repr__(self) -> str:
        given = {"field": self.field, "each": self.each, "sort_by": [*self.sort_by]}
        fields = "".join(f"{name}={it!r}, " for name, it in given.items() if it)
        return f"Index({self.name!r}, {fields}unique={self.unique})"


def keys_in(index: Index[Any], value: object) -> list[tuple[Any, Any]]:
    """The pairs of partition key and sort key that a value has in an index. If the index has no
    sort key, ``()`` stands in its place. For a value that cannot be indexed, this may raise
    anything."""
    if index.key is not None:
        keys = index.key(value)
        if isinstance(keys, tuple) and len(keys) != 2:
            raise TypeError("a tuple must be (partition key, sort key); each may be a tuple too")
        partition_key, sort_key = keys if isinstance(keys, tuple) else (keys, ())
        return [] if partition_key is None or sort_key is None else [(partition_key, sort_key)]
    fields = []
    for steps in index._paths:
        part: Any = value
        for step in steps:
            if type(part) is not dict or step not in part or (part := part[step]) is None:
                # A list on the way to the field is an error. But if the list is empty, or is the
                # item's whole value, the item is only left out.
                if type(part) is list and part and part is not value:
                    raise TypeError(
                        f"{'.'.join(steps)!r} leads through a list, and a path only through "
                        "dicts: copy those fields into a list of their own, for each="
                    )
                return []
        fields += [part]
    partition_key = fields[0]
    sort_key = (*fields[1:],)
    if index.each is None:
        if type(partition_key) is list:
            raise TypeError(f"{index.field!r} is a list, whose elements only each= can index")
        return [(partition_key, sort_key)]
    if not isinstance(partition_key, (list, tuple, set)):
        raise TypeError(f"{index.each!r} must be a list, not a {type(partition_key).__name__}")
    # When daylight saving time ends, an hour is repeated. ``==`` takes two times of one zone for
    # equal even if they lie in different runs of that hour, so ``fold`` is compared too.
    elements = {(it, getattr(it, "fold", 0)) for it in partition_key if it is not None}
    if len(elements) > ELEMENTS_MAX:
        raise ValueError(f"{len(elements):,} distinct elements, the limit is {ELEMENTS_MAX}")
    return [(it, sort_key) for it, _ in elements]


def _steps_of(path: object) -> list[str]:
    if not isinstance(path, str) or not all(steps := path.split(".")):
        raise UsageError(
            f"a field of an index is a name or a path, as in 'address.city', not "
            f"{repr_of(path):.60}: further fields go into sort_by, and a function into key"
        )
    return steps
