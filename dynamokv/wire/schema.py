"""Message schema: the tag and fields of every message, and the traits of every type of request.

Incoming messages are validated against ``_TAGS``. ``TRAITS`` says how each layer treats a request.
Other modules derive their sets from it with ``having``, at import, and keep no lists of their own:
a request that is missing from such a list stays unanswered, or fails with the wrong error.

Rules:
    - ONLY APPEND to ``_TAGS``. A tag is never reused, because an old member would misread it.
    - Types are exact: ``bool`` is an ``int`` in Python, but not here. Ranges and lengths are
      checked wherever a wrong one could do harm.
    - If a message contains anything unknown, its whole frame is refused.
    - A field that was appended later has a default, for messages from senders without it.
    - Every message that asks for an answer has a row in ``TRAITS``.
    - An error that says "not applied" must be true. A layer that abandons a request that may have
      been applied takes the error from ``code_without_answer``.
"""

from __future__ import annotations

from collections.abc import Callable
from enum import Flag, auto
from operator import itemgetter
from typing import Any, Final

from dynamokv import limits
from dynamokv.classes import NamedTuple
from dynamokv.merkle import messages as trees
from dynamokv.merkle.messages import CompareKeys, CompareLeaves, CompareRoot, CompareRoots
from dynamokv.merkle.tree import BRANCH_BYTES, FAN_OUT, LEAVES, SUM_BYTES
from dynamokv.types import CLUSTER_ID_BYTES, NODE_ID_BYTES, Consistency
from dynamokv.wire import (
    atomic,
    blocks,
    clears,
    inspection,
    loans,
    marks,
    pages,
    probes,
    read_leases,
    rounds,
    votes,
)
from dynamokv.wire import keys as row_keys
from dynamokv.wire import messages as m
from dynamokv.wire.atomic import (
    ANY_VERSION,
    Action,
    Claim,
    ClaimAll,
    Claimed,
    Outbid,
    Propose,
    ProposeAll,
)
from dynamokv.wire.implied_fields import UNPACK
from dynamokv.wire.keys import is_lease_name
from dynamokv.wire.messages import Message
from dynamokv.wire.probes import Probe, ProbeFor
from dynamokv.wire.rivals import Rival, Yield, YieldStep
from dynamokv.wire.rounds import BusyRound, Round
from dynamokv.wire.stops import Absence, CopyProgress, StopNotice
from dynamokv.wire.uses import AskUses, Reads, Uses
from dynamokv.wire.vitals import CacheRoom, ClockLead, Vitals
from dynamokv.wire.votes import Accept, Prepare

U48_MAX = (1 << 48) - 1
U64_MAX = (1 << 64) - 1


class FieldKind(NamedTuple):
    """The allowed contents of a field: an exact type, and a further check if the type is not
    enough."""

    type: type[Any]
    check: Callable[[Any], bool] | None = None


def _at_most(limit: int) -> Callable[[Any], bool]:
    return lambda value: len(value) <= limit


_ONLY_BYTES = frozenset({bytes})
_ONLY_INTEGERS = frozenset({int})


def _blobs(value: list[Any]) -> bool:
    return _ONLY_BYTES.issuperset(map(type, value))


def _values(value: list[Any]) -> bool:
    return _blobs(value) and all(len(item) <= limits.VALUE_BYTES_MAX for item in value)


def _rows(value: list[Any]) -> bool:
    return _blobs(value) and row_keys.are_data_rows(value) and _distinct(value)


def _names(value: list[Any]) -> bool:
    for item in value:
        if type(item) is not bytes or not row_keys.is_name(item):
            return False
    return bool(value) and _distinct(value)


def _distinct(value: list[bytes]) -> bool:
    # If a key came twice, the second write would not see the first.
    return len(value) <= 1 or len(set(value)) == len(value)


def _numbers(value: list[Any], limit: int = U64_MAX) -> bool:
    if not value:
        return True
    return _ONLY_INTEGERS.issuperset(map(type, value)) and 0 <= min(value) <= max(value) <= limit


def _all_are(check: Callable[[bytes], bool]) -> Callable[[list[Any]], bool]:
    return lambda value: bool(value) and _blobs(value) and all(map(check, value))


def _atomic_rows(value: list[Any]) -> bool:
    return _blobs(value) and all(map(row_keys.is_atomic_row, value)) and _distinct(value)


def _is_cache_prefix(value: bytes) -> bool:
    # It has the whole name of one atomic bucket, which is not that of the locks.
    return row_keys.is_atomic_name(value + b"-") and not is_lease_name(value)


def _texts(value: list[Any]) -> bool:
    return all(type(item) is str and len(item) <= limits.TEXT_BYTES_MAX for item in value)


def _node_ids(value: list[Any]) -> bool:
    return all(type(item) is bytes and len(item) == NODE_ID_BYTES for item in value)


def _is_one(value: list[Any], check: Callable[[bytes], bool]) -> bool:
    return len(value) == 1 and type(value[0]) is bytes and check(value[0])


def _numbers_to(limit: int) -> Callable[[list[Any]], bool]:
    return lambda value: _numbers(value, limit)


def _subjects(value: list[Any]) -> bool:
    # The update about the sender comes first, and each member has at most one.
    return _node_ids(value) and 0 < len(value) <= limits.MEMBERS_MAX and _distinct(value)


NUMBER = FieldKind(int)
"""An unsigned 64-bit integer. All of them in a message are checked together."""

LEVEL = FieldKind(int, lambda value: value <= Consistency.ALL)
DURATION = FieldKind(int, lambda value: value <= limits.DURATION_MS_MAX)
FLAG = FieldKind(bool)
TEXT = FieldKind(str, _at_most(limits.TEXT_BYTES_MAX))
BLOB = FieldKind(bytes)
CURSOR = FieldKind(bytes, _at_most(row_keys.ROW_KEY_BYTES_MAX))
POSITION = FieldKind(bytes, lambda value: 2 <= len(value) <= row_keys.ROW_KEY_BYTES_MAX + 1)
"""A partition, and a row in it or the place behind one."""

PARTITION = FieldKind(int, lambda value: value <= limits.PARTITIONS_MAX)
NODE_ID = FieldKind(bytes, lambda value: len(value) == NODE_ID_BYTES)
RING_ID = FieldKind(bytes, lambda value: len(value) in (0, CLUSTER_ID_BYTES))
BLOBS = FieldKind(list, _blobs)
VALUES = FieldKind(list, _values)
ROWS = FieldKind(list, _rows)
NAME = FieldKind(bytes, row_keys.is_name)
NAMES = FieldKind(list, _names)
ONE_NAME = FieldKind(list, lambda value: _is_one(value, row_keys.is_name))
VALUE = FieldKind(bytes, _at_most(limits.VALUE_BYTES_MAX))
TOPICS = FieldKind(list, lambda value: _blobs(value) and all(map(row_keys.is_any_name, value)))
"""Names to watch or to borrow, ordinary or atomic. There may be none, and one may come twice."""

NUMBERS = FieldKind(list, _numbers)
TEXTS = FieldKind(list, _texts)
NODE_IDS = FieldKind(list, _node_ids)
UPDATES = (
    FieldKind(list, _subjects),
    FieldKind(list, _numbers_to(probes.BOOT_MS_MAX)),
    FieldKind(list, _numbers_to(probes.COUNTER_MAX)),
    FieldKind(list, _numbers_to(max(probes.ProbedState))),
    FieldKind(list, _numbers_to(limits.DURATION_MS_MAX)),
    NODE_IDS,
)
RECORD = FieldKind(list)
"""A topology, validated by ``ring.record_codec``."""

SUM = FieldKind(bytes, lambda value: len(value) == SUM_BYTES)
BRANCH = FieldKind(bytes, lambda value: len(value) == BRANCH_BYTES)
LEAF_SUMS = FieldKind(bytes, lambda value: len(value) % BRANCH_BYTES == 0)
LEAVES_OF = FieldKind(list, _numbers_to(LEAVES - 1))
BRANCHES_OF = FieldKind(list, _numbers_to(FAN_OUT - 1))

TERM = FieldKind(bytes, lambda value: len(value) == atomic.TERM_BYTES)
TOKEN = FieldKind(bytes, lambda value: len(value) == atomic.TOKEN_BYTES)
ACTION = FieldKind(int, lambda value: value <= max(atomic.Action))
CONTENT = FieldKind(bytes, _at_most(limits.VALUE_BYTES_MAX + 1))
ATOMIC_NAME = FieldKind(list, lambda value: _is_one(value, row_keys.is_atomic_name))
ATOMIC_ROW = FieldKind(list, lambda value: _is_one(value, row_keys.is_atomic_row))
ONE_BLOB = FieldKind(list, lambda value: _is_one(value, lambda _: True))
ATOMIC_NAMES = FieldKind(list, _all_are(row_keys.is_atomic_name))
ATOMIC_ROWS = FieldKind(list, _atomic_rows)
CALLS = FieldKind(list, _all_are(atomic.is_call))
OUTCOMES = FieldKind(list, _all_are(atomic.is_outcome))
TERMS = FieldKind(list, _all_are(lambda value: len(value) == atomic.TERM_BYTES))

CACHE_PREFIX = FieldKind(bytes, _is_cache_prefix)
LENGTHS = FieldKind(
    list, lambda it: len(it) <= limits.CLEAR_LENGTHS_MAX and _numbers(it, limits.KEY_BYTES_MAX)
)

ANY_NAME = FieldKind(bytes, row_keys.is_any_name)
COUNT = FieldKind(int, lambda value: value <= U48_MAX)
COUNTS = FieldKind(list, _numbers_to(U48_MAX))
"""Numbers whose sums are sent on, and have to fit into 64 bits."""

YIELD_STEP = FieldKind(int, lambda value: min(YieldStep) <= value <= max(YieldStep))
PAGE_CONTENT = FieldKind(int, lambda value: min(pages.Content) <= value <= max(pages.Content))

_TAGS: tuple[tuple[int, type[Any], tuple[FieldKind, ...]], ...] = (
    (1, m.Replicate, (NUMBER, NUMBER, DURATION, ROWS, BLOBS)),
    (2, m.Replicated, (NUMBER,)),
    (3, m.Fetch, (NUMBER, NUMBER, DURATION, ROWS, NUMBERS)),
    (4, m.Fetched, (NUMBER, BLOBS)),
    (5, m.Same, (NUMBER,)),
    (6, m.Refused, (NUMBER, NUMBER, TEXT)),
    (7, m.Refresh, (NUMBER, NUMBER)),
    (
        8,
        m.PutRequest,
        (NUMBER, NUMBER, DURATION, LEVEL, FLAG, FLAG, DURATION, NAMES, VALUES, BLOBS, NUMBER),
    ),
    (9, m.PutDone, (NUMBER, NUMBER, NUMBER, NODE_IDS, FLAG, NODE_IDS, BLOBS, NUMBERS)),
    (10, m.GetRequest, (NUMBER, NUMBER, DURATION, LEVEL, FLAG, NAMES)),
    (11, m.GetDone, (NUMBER, NUMBER, NUMBER, NODE_IDS, BLOBS, BLOBS)),
    (12, m.Failed, (NUMBER, NUMBER, NUMBER, NUMBER, TEXTS, TEXT)),
    (13, m.TopologyRequest, (NUMBER, TEXT)),
    (14, m.TopologyReply, (NUMBER, RECORD)),
    (
        15,
        m.JoinRequest,
        (NUMBER, TEXT, NODE_ID, TEXT, TEXT, NUMBER, NUMBER, NUMBER, FLAG, TEXT),
    ),
    (16, m.JoinAnswer, (NUMBER, NUMBER, TEXT)),
    (17, m.Announce, (RECORD,)),
    # 18 to 20 are reserved.
    (21, m.WrongCluster, (TEXT,)),
    (22, m.StatusRequest, (NUMBER, NUMBER, DURATION)),
    (23, m.StatusReply, (NUMBER, BLOB)),
    (24, probes.Probe, (NUMBER, FLAG, *UPDATES)),
    (25, probes.ProbeAck, (NUMBER, *UPDATES)),
    (26, probes.ProbeFor, (NUMBER, NODE_ID, *UPDATES)),
    (27, probes.ProbeNack, (NUMBER, FLAG, *UPDATES)),
    (28, trees.CompareRoot, (NUMBER, NUMBER, NUMBER, SUM)),
    (29, trees.Branches, (NUMBER, BRANCH)),
    (30, trees.CompareLeaves, (NUMBER, NUMBER, NUMBER, BRANCHES_OF, LEAF_SUMS)),
    (31, trees.Differing, (NUMBER, LEAVES_OF)),
    (
        32,
        trees.CompareKeys,
        (NUMBER, NUMBER, NUMBER, LEAVES_OF, NUMBER, CURSOR, CURSOR, NUMBERS, NUMBERS),
    ),
    (33, trees.Compared, (NUMBER, CURSOR, ROWS, NUMBERS)),
    (34, m.Hint, (NUMBER, NUMBER, DURATION, NODE_ID, ROWS, BLOBS)),
    (35, rounds.Round, (NUMBER, NUMBER, NUMBER, NUMBER, NUMBERS, BLOBS)),
    (36, rounds.Agreed, (NUMBER, NUMBERS)),
    (37, rounds.Horizons, (NUMBER, NUMBER, NUMBERS, NUMBERS, NUMBERS, BLOBS)),
    (38, m.Stamp, (NUMBER, NUMBER)),
    # 39 is reserved.
    (40, m.Identify, (NUMBER,)),
    (41, m.Identified, (NUMBER, NODE_ID, NUMBER)),
    (42, m.Siblings, (NUMBER, BLOBS)),
    (43, m.KnownEpoch, (NUMBER, FLAG)),
    (44, m.CopyReport, (NUMBER, NUMBER, NUMBERS, NUMBERS)),
    (45, m.ChangeRequest, (NUMBER, NODE_ID, NUMBER)),
    (46, trees.CompareRoots, (NUMBER, NUMBER, NUMBERS, BLOBS)),
    (47, trees.SameRoots, (NUMBER, NUMBERS)),
    (48, votes.Prepare, (NUMBER, BLOB)),
    (49, votes.Accept, (NUMBER, BLOB, BLOB)),
    (50, votes.Promise, (NUMBER, BLOB, BLOB, BLOB)),
    (51, votes.Accepted, (NUMBER, BLOB)),
    (52, votes.Outvoted, (NUMBER, BLOB, BLOB)),
    (53, votes.Superseded, (NUMBER,)),
    (54, m.RecoverRequest, (NUMBER,)),
    (55, m.RecoverState, (NUMBER, RECORD, BLOB)),
    (56, m.ManageRequest, (NUMBER, NUMBER, DURATION, NUMBER, TEXTS, NUMBER, FLAG)),
    (57, m.Scan, (NUMBER, NUMBER, DURATION, FLAG, POSITION, PARTITION, CURSOR)),
    (58, m.Scanned, (NUMBER, POSITION, ROWS, BLOBS)),
    (59, m.Touch, (NUMBER, NUMBER, DURATION, LEVEL, DURATION, NAME)),
    (
        60,
        m.AtomicRequest,
        (
            *(NUMBER, NUMBER, DURATION, ATOMIC_NAME, ACTION, CONTENT),
            *(NUMBER, DURATION, FLAG, TOKEN, FLAG),
        ),
    ),
    (61, m.AtomicDone, (NUMBER, FLAG, NUMBER, CONTENT, NUMBER)),
    (62, atomic.Claim, (NUMBER, NUMBER, DURATION, TERM, ATOMIC_ROW, NUMBERS)),
    (63, atomic.Claimed, (NUMBER, ONE_BLOB)),
    (64, atomic.Outbid, (NUMBER, TERM)),
    (65, atomic.Propose, (NUMBER, NUMBER, DURATION, TERM, ATOMIC_ROW, BLOBS)),
    (66, m.AtomicBatch, (NUMBER, NUMBER, DURATION, ATOMIC_NAMES, CALLS, NUMBERS)),
    (67, m.AtomicBatchDone, (NUMBER, OUTCOMES)),
    (68, atomic.ClaimAll, (NUMBER, NUMBER, DURATION, TERMS, ATOMIC_ROWS, NUMBERS)),
    (69, atomic.ProposeAll, (NUMBER, NUMBER, DURATION, TERMS, ATOMIC_ROWS, BLOBS)),
    (70, m.SlowDown, ()),
    (71, m.Features, (NUMBER,)),
    (
        72,
        m.Poll,
        (*(NUMBER, NUMBER, DURATION, NUMBER, NUMBER, NUMBER, DURATION), NUMBERS, TOPICS, NUMBERS),
    ),
    (73, m.News, (NUMBER, DURATION, DURATION, NUMBERS, BLOBS, BLOBS, NUMBERS)),
    (74, m.Publish, (NUMBER, NUMBER, DURATION, ONE_NAME, VALUE, NUMBER, NUMBER, NUMBER)),
    (75, m.Published, (NUMBER,)),
    (76, blocks.AskStreams, (NUMBER, NUMBER)),
    (77, blocks.StreamsOffered, (NUMBER, NUMBERS)),
    (78, blocks.FetchBlock, (NUMBER, NUMBER, PARTITION, POSITION, NUMBER)),
    (79, blocks.BlockFetched, (NUMBER, POSITION, BLOB)),
    (80, m.ReadPage, (NUMBER, NUMBER, DURATION, POSITION, PARTITION, CURSOR, PAGE_CONTENT)),
    (81, m.Page, (NUMBER, POSITION, ROWS, BLOBS, PAGE_CONTENT, BLOBS, FLAG)),
    (82, blocks.FetchChanges, (NUMBER, NUMBER, NUMBERS, CURSOR)),
    (83, blocks.ChangesFetched, (NUMBER, CURSOR, ROWS, BLOBS)),
    (84, marks.Mark, (NUMBER, NUMBER, FLAG)),
    (85, marks.Marked, (NUMBER, NUMBER, NUMBER)),
    (86, read_leases.LeaseRequest, (NUMBER, NUMBER, NUMBER, NUMBER, DURATION)),
    (87, read_leases.LeaseGranted, (NUMBER, NUMBER, DURATION, NUMBER, NUMBER)),
    (88, read_leases.LeaseRefused, (NUMBER, DURATION)),
    (89, read_leases.LeaseReturned, (NUMBER, NUMBER)),
    (90, read_leases.DropCopies, (NUMBER, ROWS, NUMBERS)),
    (91, read_leases.CopiesDropped, (NUMBER,)),
    (92, read_leases.WritesSettled, (NUMBER, NUMBER, ROWS, NUMBERS)),
    (93, rounds.BusyRound, (NUMBER, NUMBER, NUMBER, NUMBER, NUMBERS, BLOBS, ROWS)),
    (94, AskUses, (NUMBER, ROWS)),
    (95, Uses, (NUMBER, NUMBERS)),
    (96, StopNotice, (FLAG, FLAG, FLAG)),
    (97, CopyProgress, (NUMBER,)),
    (98, Vitals, (NUMBER, FLAG)),
    (99, ClockLead, (NUMBER,)),
    (100, Rival, (FLAG, TEXT, NUMBER, NUMBER, FLAG, NODE_ID, TEXT, FLAG)),
    (101, Yield, (NUMBER, YIELD_STEP, TEXT)),
    (102, Absence, (NODE_ID, NUMBER)),
    (103, read_leases.Invalidate, (NUMBER, NUMBER, DURATION, ROWS, BLOBS)),
    (104, Reads, (NUMBER, NUMBERS, NUMBERS, NUMBERS)),
    (108, CacheRoom, (NUMBER,)),
    (112, clears.ClearRequest, (NUMBER, NUMBER, DURATION, CACHE_PREFIX, LENGTHS, NUMBER)),
    (113, clears.ClearReply, (NUMBER, FLAG, NUMBER)),
    (114, clears.WantClear, (NUMBER, CACHE_PREFIX, LENGTHS, NODE_IDS)),
    (115, clears.AskVersion, (NUMBER, NUMBER)),
    (116, clears.StoredVersion, (NUMBER, NUMBER)),
    (117, clears.Swept, (NUMBER, FLAG)),
    (118, read_leases.PartialLeaseRequest, (NUMBER, NUMBER, NUMBER, NUMBER, DURATION, NODE_IDS)),
    (119, read_leases.AskSummary, (NUMBER, NUMBER, NUMBERS)),
    (120, read_leases.StoreSummary, (NUMBER, BLOBS, NUMBERS, NUMBERS, BLOBS, NUMBERS)),
    (121, read_leases.TakeTerms, (NUMBER, NUMBERS, TERMS)),
    (122, read_leases.PromiseTerms, (NUMBER, NUMBERS, TERMS)),
    (123, loans.LoanRequest, (NUMBER, NUMBER, TOPICS, NUMBERS, TOPICS, NUMBER, TOPICS)),
    (124, loans.LoanGranted, (NUMBER, NUMBER, NUMBER, DURATION, DURATION, TOPICS, BLOBS)),
    (125, loans.LoanRefused, (NUMBER, DURATION)),
    (126, loans.LoanReturned, (NUMBER, NUMBER)),
    (127, loans.Recall, (NUMBER, TOPICS)),
    (128, loans.Recalled, (NUMBER,)),
    (129, loans.Recalling, (NUMBER,)),
    (
        130,
        inspection.Inspect,
        (NUMBER, NUMBER, DURATION, NODE_ID, NUMBER, NUMBER, POSITION, NUMBER, NUMBER),
    ),
    (131, inspection.SampleReads, (DURATION,)),
    (132, inspection.ReadSample, (COUNT, TOPICS, COUNTS)),
    (133, inspection.SlowCall, (TEXT, TEXT, ANY_NAME, NUMBER, COUNT, DURATION, NUMBER)),
    (
        134,
        m.Introduction,
        (
            *(TEXT, NUMBER, NUMBER, NODE_ID, TEXT, NUMBER, RING_ID, NUMBER, NUMBER, NUMBER, FLAG),
            *(FLAG, NUMBER, NUMBER, FLAG, FLAG, NUMBER, NUMBER, NUMBER),
        ),
    ),
)

TAG_OF: dict[type[Any], int] = {cls: tag for tag, cls, _ in _TAGS}

_UPDATE_LISTS = ("ids", "boots", "counters", "states", "lags", "accusers")

_PARALLEL: dict[type[Any], tuple[str, ...]] = {
    m.Replicate: ("keys", "records"),
    m.Fetch: ("keys", "digests"),
    m.PutRequest: ("names", "values", "contexts"),
    m.GetDone: ("records", "seals"),
    probes.Probe: _UPDATE_LISTS,
    probes.ProbeAck: _UPDATE_LISTS,
    probes.ProbeFor: _UPDATE_LISTS,
    probes.ProbeNack: _UPDATE_LISTS,
    trees.CompareKeys: ("hashes", "digests"),
    m.Hint: ("keys", "records"),
    atomic.Claim: ("keys", "digests"),
    atomic.Propose: ("keys", "records"),
    m.AtomicBatch: ("names", "calls", "confirmed"),
    atomic.ClaimAll: ("keys", "terms", "digests"),
    atomic.ProposeAll: ("keys", "terms", "records"),
    rounds.Round: ("partitions", "roots"),
    rounds.BusyRound: ("partitions", "roots"),
    trees.CompareRoots: ("partitions", "roots"),
    m.CopyReport: ("partitions", "marks"),
    rounds.Horizons: ("partitions", "horizons", "collected", "trees"),
    m.Scanned: ("keys", "records"),
    blocks.ChangesFetched: ("keys", "records"),
    m.Page: ("keys", "records"),
    m.Poll: ("handles", "names"),
    m.News: ("handles", "records", "seals"),
    read_leases.DropCopies: ("keys", "record_digests"),
    read_leases.Invalidate: ("keys", "records"),
    read_leases.WritesSettled: ("keys", "record_digests"),
    read_leases.StoreSummary: ("branches", "busy", "decided", "terms", "promised"),
    loans.LoanRequest: ("wanted", "spans_ms"),
    inspection.ReadSample: ("names", "counts"),
    loans.LoanGranted: ("names", "copies"),
    read_leases.TakeTerms: ("partitions", "terms"),
    read_leases.PromiseTerms: ("partitions", "terms"),
}
"""Lists of a message that must have the same length as its first one. Those in ``_MAY_BE_EMPTY``
may also be empty."""

_MAY_BE_EMPTY = frozenset({"digests", "contexts", "seals", "roots", "confirmed"})


class _Shape:
    """The schema of one message, prepared so that the usual checks run in C.

    Positions include the tag, which comes first.
    """

    __slots__ = ("checks", "cls", "defaults", "numbers", "only_numbers", "parallel", "types")

    def __init__(self, cls: type[Any], kinds: tuple[FieldKind, ...]) -> None:
        numbers = [at for at, kind in enumerate((NUMBER, *kinds)) if kind.type is int]
        fields: tuple[str, ...] = cls._fields
        parallel = _PARALLEL.get(cls, ())
        self.cls = cls
        self.defaults = [] if cls in UNPACK else list(cls._field_defaults.values())
        self.types = (int, *(kind.type for kind in kinds))
        self.numbers = itemgetter(*numbers, 0)
        self.checks = [
            (at, kind.check) for at, kind in enumerate(kinds, 1) if kind.check is not None
        ]
        self.only_numbers = all(kind is NUMBER for kind in kinds)
        self.parallel = [
            (fields.index(parallel[0]) + 1, fields.index(name) + 1, name in _MAY_BE_EMPTY)
            for name in parallel[1:]
        ]


_SHAPES: dict[int, _Shape] = {tag: _Shape(cls, kinds) for tag, cls, kinds in _TAGS}


def _completed(fields: list[Any], shape: _Shape) -> list[Any]:
    """Append the defaults of fields that the sender's version does not have."""
    known = len(shape.types) - len(shape.defaults)
    if known <= len(fields) < len(shape.types):
        fields = fields + shape.defaults[len(fields) - known :]
        if tuple(map(type, fields)) == shape.types:
            return fields
    raise ValueError(
        f"malformed {shape.cls.__name__} message: a field is missing, or has the wrong type"
    )


def check_message(fields: Any) -> Message:
    """Validate a decoded CBOR item, and return it as a message.

    Raises:
        ValueError: unknown tag, wrong number of fields, or a field outside of its schema.
    """
    if type(fields) is not list or not fields or type(fields[0]) is not int:
        raise ValueError("malformed message: it must be a list that starts with an integer tag")
    shape = _SHAPES.get(fields[0])
    if shape is None:
        raise ValueError(f"unknown message tag {fields[0]}: the sender may run a newer release")
    cls = shape.cls
    if tuple(map(type, fields)) != shape.types:
        fields = _completed(fields, shape)
    numbers = shape.numbers(fields)
    if min(numbers) < 0 or max(numbers) > U64_MAX:
        raise ValueError(
            f"malformed {cls.__name__} message: a number does not fit in an unsigned 64-bit integer"
        )
    if shape.only_numbers:
        return tuple.__new__(cls, fields[1:])  # type: ignore[no-any-return]
    for at, check in shape.checks:
        if not check(fields[at]):
            raise ValueError(
                f"malformed message: the field {cls.__name__}.{cls._fields[at - 1]} has an "
                "invalid value"
            )
    for first, other, may_be_empty in shape.parallel:
        found = len(fields[other])
        if found != len(fields[first]) and (found or not may_be_empty):
            raise ValueError(
                f"malformed message: the list {cls.__name__}.{cls._fields[other - 1]} must be as "
                f"long as the list {cls._fields[first - 1]}"
            )
    if cls in UNPACK:
        fields = [*fields, UNPACK[cls](fields)]
    # As ``_make``, but without its check of the length, which has been done above.
    message: Message = tuple.__new__(cls, fields[1:])
    if type(message) is m.PutRequest and message.delete and any(message.values):
        raise ValueError("malformed message: PutRequest.values must be empty for a delete")
    return message


class Trait(Flag):
    NONE = 0

    CALL = auto()
    """An application makes it. A client forwards it, and a shared member serves it for workers."""
    WRITE = auto()
    """It can change a key, or reach subscribers. For atomic keys that depends on the action: see
    ``is_write``."""
    ATOMIC = auto()
    """A call for atomic keys. Its token makes it safe to send again."""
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
    """It holds flow-control credit of its receiver until it is answered."""
    ANSWERED_AT_CLOSE = auto()
    """Its sender waits for the answer, so it is refused if the receiver closes or is unreachable.
    Requests without this trait are repeated by a timer of their sender."""
    HANDED_OVER = auto()
    """A member refuses it from the start of its handover, while it still serves as a replica."""
    FOR_ANY_MEMBER = auto()
    """Any member can coordinate it, not only an owner of its keys."""
    FOR_FIRST_OWNER = auto()
    """It is forwarded to the first owner of its keys. Other calls rotate over the candidates."""
    HEDGED = auto()
    """If its answer is late, it is also forwarded to a second member."""
    BY_NAMES = auto()
    """Sender and receiver must agree on the owners of its ``names``."""
    BY_KEYS = auto()
    """Sender and receiver must agree on the owners of its row ``keys``."""
    NEEDS_STORED_TOPOLOGY = auto()
    """It waits until the receiver has the sender's topology on its disk."""


_CALL: Final = Trait.CALL | Trait.ANSWERED_AT_CLOSE
_DATA_CALL: Final = _CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED | Trait.TIMED
_KEY_CALL: Final = _DATA_CALL | Trait.TAKES_CREDIT | Trait.HANDED_OVER | Trait.MEASURED
_OWNER_WRITE: Final = _KEY_CALL | Trait.WRITE | Trait.BY_NAMES | Trait.FOR_FIRST_OWNER
_TO_REPLICA: Final = Trait.TIMED | Trait.TAKES_CREDIT | Trait.ANSWERED_AT_CLOSE | Trait.BY_KEYS
_COMPARISON: Final = Trait.NEEDS_STORED_TOPOLOGY | Trait.ANSWERED_AT_CLOSE

TRAITS: Final[dict[type[Any], Trait]] = {
    # Calls of applications.
    m.GetRequest: _KEY_CALL | Trait.BY_NAMES | Trait.HEDGED,
    m.PutRequest: _OWNER_WRITE,
    m.Touch: _KEY_CALL | Trait.WRITE | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.AtomicRequest: _OWNER_WRITE | Trait.ATOMIC,
    m.AtomicBatch: _OWNER_WRITE | Trait.ATOMIC,
    # Not handed over, because coordinators send it to replicas too. It takes no credit, because a
    # page waits for the background rate, and its member would seem to be stalled.
    m.Scan: _DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.ReadPage: _DATA_CALL | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    m.StatusRequest: _CALL | Trait.OPEN_TO_CLIENTS | Trait.FOR_ANY_MEMBER | Trait.HEDGED,
    inspection.Inspect: _CALL | Trait.OPEN_TO_CLIENTS | Trait.RATE_LIMITED,
    m.ManageRequest: _CALL | Trait.FOR_ANY_MEMBER,
    # It waits at its member, so it takes no credit, and its latency says nothing.
    m.Poll: _DATA_CALL,
    # It is answered at once, and must stay with the first owner, so it takes no credit either.
    m.Publish: _DATA_CALL | Trait.WRITE | Trait.BY_NAMES | Trait.HANDED_OVER,
    # It waits for a change of the ring, so it takes no credit either.
    clears.ClearRequest: (
        _DATA_CALL | Trait.WRITE | Trait.FOR_ANY_MEMBER | Trait.HANDED_OVER | Trait.HEDGED
    ),
    # From a coordinator to the replicas.
    m.Fetch: _TO_REPLICA,
    m.Replicate: _TO_REPLICA | Trait.WRITE,
    m.Hint: _TO_REPLICA | Trait.WRITE,
    read_leases.Invalidate: _TO_REPLICA,
    Claim: _TO_REPLICA,
    ClaimAll: _TO_REPLICA,
    Propose: _TO_REPLICA | Trait.WRITE,
    ProposeAll: _TO_REPLICA | Trait.WRITE,
    # Anti-entropy, and the collection of tombstones.
    CompareRoots: Trait.NEEDS_STORED_TOPOLOGY,
    CompareRoot: _COMPARISON,
    CompareLeaves: _COMPARISON,
    CompareKeys: _COMPARISON,
    Round: Trait.NONE,
    BusyRound: Trait.NONE,
    # First copies.
    blocks.AskStreams: Trait.ANSWERED_AT_CLOSE,
    blocks.FetchBlock: Trait.ANSWERED_AT_CLOSE,
    blocks.FetchChanges: _COMPARISON,
    # Membership, and the failure detector.
    m.TopologyRequest: Trait.OPEN_TO_CLIENTS,
    m.Identify: Trait.NONE,
    m.JoinRequest: Trait.NONE,
    m.ChangeRequest: Trait.NONE,
    m.RecoverRequest: Trait.NONE,
    Prepare: Trait.NEEDS_STORED_TOPOLOGY,
    Accept: Trait.NEEDS_STORED_TOPOLOGY,
    clears.AskVersion: Trait.NEEDS_STORED_TOPOLOGY,
    Probe: Trait.NONE,
    ProbeFor: Trait.NONE,
    # Read leases. Without an answer, the lease runs out.
    read_leases.DropCopies: Trait.NONE,
    read_leases.AskSummary: Trait.NONE,
    # Loans. Without an answer, the loan runs out.
    loans.LoanRequest: Trait.OPEN_TO_CLIENTS,
    loans.Recall: Trait.NONE,
    # Eviction. It goes on without an answer.
    AskUses: Trait.NONE,
}

CALL_ANSWERS: Final = frozenset(
    {
        *(m.PutDone, m.GetDone, m.Scanned, m.Page, m.AtomicDone, m.AtomicBatchDone),
        *(m.StatusReply, m.News, m.Published, clears.ClearReply, m.Failed),
    }
)
"""What a coordinator returns to the sender of a call."""

REPLICA_ANSWERS: Final = frozenset({m.Replicated, m.Siblings, m.Fetched, m.Same, Claimed, Outbid})
"""What a replica returns to a coordinator."""

HEAVY_ANSWERS: Final = frozenset(
    {m.Fetched, m.GetDone, m.StatusReply, m.AtomicDone, m.AtomicBatchDone, Claimed}
)
"""Answers whose size counts against the memory limit of admission control."""


def having(trait: Trait) -> frozenset[type[Any]]:
    """The types of requests that have this trait."""
    return frozenset(kind for kind, traits in TRAITS.items() if trait in traits)


_WRITES: Final = having(Trait.WRITE)


def is_write(request: Any) -> bool:
    """Whether this request can change a key. A batch can if any of its calls can."""
    if type(request) is m.AtomicRequest:
        return request.action != Action.READ
    if type(request) is m.AtomicBatch:
        return any(call[0] != Action.READ for call in request.calls)
    return type(request) in _WRITES


def is_repeated_write(request: Any) -> bool:
    """Whether this request says that an earlier attempt of it may have changed its key."""
    return type(request) is m.AtomicRequest and request.again and is_write(request)


def code_without_answer(*requests: Any) -> m.FailedCode:
    """The error for requests that may have been carried out, and whose answers did not come."""
    return m.FailedCode.INDETERMINATE if any(map(is_write, requests)) else m.FailedCode.READ_FAILED


def code_if_applied(request: Any, code: int) -> m.FailedCode:
    """The error to report instead of ``code``, if an earlier attempt of this write may have been
    applied. Only a call for atomic keys can be repeated then."""
    if Trait.ATOMIC in TRAITS[type(request)]:
        return m.FailedCode(code).if_uncertain
    return m.FailedCode.INDETERMINATE


def is_of_lease_holder(request: m.AtomicRequest) -> bool:
    """Whether this request renews or releases a lock or an election. Only the holder knows the
    version that it expects; an attempt to acquire expects 0."""
    return (
        request.action == Action.WRITE
        and request.expected not in (0, ANY_VERSION)
        and is_lease_name(request.names[0])
    )
