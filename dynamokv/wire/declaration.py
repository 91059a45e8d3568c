"""Message declarations: one annotated named tuple defines a message completely.

Each message needs an encoder, a decoder, checks of its fields, and an estimate of its size. Written
by hand for over a hundred messages, these would drift apart, and a forgotten check would let bad
input into the core. So a message is only declared::

    @message(65, Trait.TO_REPLICA | Trait.WRITE)
    class Accept(NamedTuple):
        id: int
        version: int
        budget_ms: Duration
        ballot: Ballot
        keys: OneAtomicRow
        records: Parallel[list[bytes]]

Its checks, its encoder and its decoder (``generated.py``) and its size (``message_size.py``) are
derived from the annotations, when the message is first used.

A field is an ``int`` (unsigned, 64 bits), a ``bool``, a ``str`` (of at most ``TEXT_BYTES_MAX``),
``bytes``, or a list of one of these; or an ``IntEnum`` or ``IntFlag``, which travels as its number.
``Annotated`` adds ``Bounds``; ``fields.py`` has the common types. A rule about several fields is a
method ``validate``, which raises ``ValueError``.

Rules:
    - The number in ``@message`` is the message's *tag*. A tag is never reused, because an old
      member would misread it.
    - Types are exact: ``bool`` is an ``int`` in Python, but not here. A field has limits wherever a
      wrong number or length could do harm.
    - A field that was appended later has a default, for messages from senders without it.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import EnumType, Flag, auto
from functools import cache
from typing import Annotated, Any, Final, TypeVar, get_args, get_origin, get_type_hints

from dynamokv import limits
from dynamokv.util.classes import NamedTuple

U64_MAX: Final = (1 << 64) - 1

_T = TypeVar("_T")


class Trait(Flag):
    """Flags that say how a type of message is treated. ``schema.having`` returns all types that
    have a trait. In the descriptions below, "it" is a message with that trait."""

    CALL = auto()
    """It is a request that an application makes. A client forwards it to a member. A worker process
    sends it to the member that the workers of its host share."""
    WRITE = auto()
    """It can change a key, or reach subscribers. For atomic keys that depends on the action: see
    ``is_write``."""
    ATOMIC = auto()
    """A call for atomic keys. It carries a token by which a repetition is recognised, so it is safe
    to send again."""
    OPEN_TO_CLIENTS = auto()
    """The key of a client is enough to send it."""
    RATE_LIMITED = auto()
    """It counts against the rate limits of the member at which it enters the ring."""
    MEASURED = auto()
    """Its latency counts as that of a read or a write in the metrics."""
    TIMED = auto()
    """Its frame carries the send time, so that the receiver can drop it when its budget is
    spent."""
    TAKES_CREDIT = auto()
    """It counts against the flow-control limit of unanswered requests to its receiver."""
    ANSWERED_AT_CLOSE = auto()
    """Its sender waits for the answer, so it is refused if the receiver closes or is unreachable.
    Requests without this trait are repeated by a timer of their sender."""
    HANDED_OVER = auto()
    """A member that has begun to close refuses it, so that the client takes it to another member
    (``protocol/coordinator/request_drain.py``). The member still serves as a replica then."""
    FOR_ANY_MEMBER = auto()
    """Any member can coordinate it, not only an owner of its keys."""
    FOR_FIRST_OWNER = auto()
    """It is forwarded to the first owner of its keys. Other calls go to the suitable members in
    turn."""
    HEDGED = auto()
    """If its answer is late, it is also forwarded to a second member."""
    BY_NAMES = auto()
    """Sender and receiver must agree on the owners of its ``names``."""
    BY_KEYS = auto()
    """Sender and receiver must agree on the owners of the row keys in its field ``keys``."""
    NEEDS_STORED_TOPOLOGY = auto()
    """It waits until the receiver has the sender's topology on its disk."""

    CALL_ANSWER = auto()
    """A coordinator returns it to the sender of a call."""
    REPLICA_ANSWER = auto()
    """A replica returns it to a coordinator."""
    HEAVY = auto()
    """An answer whose size counts against the memory limit of admission control."""

    # The usual combinations.
    ANY_CALL = CALL | ANSWERED_AT_CLOSE
    DATA_CALL = ANY_CALL | OPEN_TO_CLIENTS | RATE_LIMITED | TIMED
    KEY_CALL = DATA_CALL | TAKES_CREDIT | HANDED_OVER | MEASURED
    OWNER_WRITE = KEY_CALL | WRITE | BY_NAMES | FOR_FIRST_OWNER
    TO_REPLICA = TIMED | TAKES_CREDIT | ANSWERED_AT_CLOSE | BY_KEYS
    COMPARISON = NEEDS_STORED_TOPOLOGY | ANSWERED_AT_CLOSE


TAG_OF: Final[dict[type[Any], int]] = {}
TRAITS: Final[dict[type[Any], Trait]] = {}
"""The tag and the traits of each type of message. Both tables are complete once ``schema.py`` is
imported."""


def message(tag: int, traits: Trait | None = None) -> Callable[[type[_T]], type[_T]]:
    """Declare a named tuple as the message with this tag."""

    def declare(cls: type[_T]) -> type[_T]:
        assert tag not in TAG_OF.values(), f"the tag {tag} of {cls.__name__} is taken"
        TAG_OF[cls] = tag
        if traits is not None:
            TRAITS[cls] = traits
        return cls

    return declare


class Bounds(NamedTuple):
    """What a field, or an item of a list, may hold.

    Attributes:
        least, most: bounds of a number, or of the length of anything else.
        test: a further check of a number, a text or a byte string.
        distinct: no item of the list comes twice.
        is_data: whether it counts in the size of its message. By default, byte strings do.
    """

    least: int = 0
    most: int | None = None
    test: Callable[[Any], bool] | None = None
    distinct: bool = False
    is_data: bool | None = None


Parallel = Annotated[_T, "parallel"]
"""A list of the same length as the last list before it that is not parallel itself."""

ParallelOrEmpty = Annotated[_T, "parallel", "or empty"]


class WireField(NamedTuple):
    """A field, as its annotation describes it.

    Attributes:
        type, limits: the type and the bounds of the field, or of each item if the field is a list.
        of_list: the bounds of the list itself; None if the field is no list.
        parallel_to: the name of the list that must have the same length as this one, if any.
        may_be_empty: this list may also be empty, whatever the length of ``parallel_to``.
        enum: if it is an enum, what turns its number into its value. Its ``type`` is then ``int``.
    """

    name: str
    type: Any
    limits: Bounds
    of_list: Bounds | None = None
    parallel_to: str = ""
    may_be_empty: bool = False
    enum: Callable[[int], Any] | None = None


_MOST: Final = {int: U64_MAX, str: limits.TEXT_BYTES_MAX}


def _split(hint: Any) -> tuple[Any, Bounds, list[Any]]:
    """The type in an annotation, its limits, and all that is attached to it."""
    kind, *notes = get_args(hint) if get_origin(hint) is Annotated else (hint,)
    found = next((it for it in notes if type(it) is Bounds), Bounds())
    bounds = found._replace(most=_MOST.get(kind)) if found.most is None else found
    return kind, bounds, notes


def _enum_field(name: str, kind: Any) -> WireField:
    """The field for an enum, or for any set of flags."""
    numbers = [*map(int, kind)]
    bounds = Bounds(0, sum(numbers)) if issubclass(kind, Flag) else Bounds(numbers[0], numbers[-1])
    return WireField(name, int, bounds, enum=cache(kind))  # Calling an enum itself is slow.


def fields_of(cls: type[Any]) -> list[WireField]:
    """The fields of a message. Annotations are slow to evaluate, so this is never called at
    import."""
    fields = []
    last_list = ""
    for name, hint in get_type_hints(cls, include_extras=True).items():
        kind, bounds, notes = _split(hint)
        if isinstance(kind, EnumType):
            fields.append(_enum_field(name, kind))
            continue
        if get_origin(kind) is not list:
            fields.append(WireField(name, kind, bounds))
            continue
        kind, item_bounds, _ = _split(*get_args(kind))
        if "parallel" in notes:
            fields.append(
                WireField(name, kind, item_bounds, bounds, last_list, "or empty" in notes)
            )
        else:
            fields.append(WireField(name, kind, item_bounds, bounds))
            last_list = name
    return fields
