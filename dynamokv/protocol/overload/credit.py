"""Flow control per peer: credit bounds the unanswered messages at each peer, by count and by bytes.

Messages for a peer that is connected but does not answer must not pile up without bound. ZeroMQ's
high-water marks cannot prevent that: they count frames and not bytes, and the kernel, libzmq and
the peer's own queue all buffer messages. So each peer has a fixed *credit*. Each message uses up
part of that credit. The part is returned only when the message is answered or fails, or when the
connection ends.

The sender of a request calls ``take``, and ``give_back`` for its answer. Since ``Credit`` knows
what each peer owes, routing also asks it which peers are overdue (``is_behind``, ``is_silent``).

Rules:
    - A peer without credit counts as unreachable at once, so that another owner is asked.
    - A peer answers everything that it reads, and reads in order. So the answer to a later message
      also returns the credit of earlier ones that are past their deadlines: those were lost on the
      way.
    - Time alone returns no credit, because a silent peer still holds what it was sent. Such a peer
      gets a single probe message now and then, in case all answers were lost. The interval doubles
      up to a limit.
"""

from __future__ import annotations

from collections import OrderedDict, defaultdict
from collections.abc import Iterable
from math import inf

from dynamokv import limits
from dynamokv.protocol.overload.admission import Refusal
from dynamokv.protocol.overload.round_trips import RoundTrips
from dynamokv.util.backoff import Backoff

type Question = tuple[int, float, float]
"""A message that expects an answer: its size, when it was sent, and its deadline. A plain tuple,
because one is made per message."""


class _PeerWindow:
    """What is outstanding at one peer.

    The dicts are ordered ones. The first entry of a plain dict is slow to find, because the search
    passes the gaps of all removed entries.

    Attributes:
        questions: the unanswered messages by id, oldest first. ``bytes`` is their total size.
        fetches: the reads among them, each with the time at which it was sent.
        answered: the time of sending of the message that the peer has answered last.
        next_probe: when one more message may be sent, although the credit is used up.
        probe_pauses: the seconds between such probes.
    """

    __slots__ = ("answered", "bytes", "fetches", "next_probe", "probe_pauses", "questions")

    def __init__(self) -> None:
        self.bytes = 0
        self.answered = -inf
        self.questions: OrderedDict[int, Question] = OrderedDict()
        self.fetches: OrderedDict[int, float] = OrderedDict()
        self.probe_pauses = Backoff(limits.CREDIT_PROBE_SECONDS, limits.CREDIT_PROBE_SECONDS_MAX)
        self.next_probe = 0.0

    def remove(self, id: int) -> None:
        size, _, _ = self.questions.pop(id)
        self.bytes -= size
        self.fetches.pop(id, None)


class Credit:
    """The credit of all peers.

    Attributes:
        short: peers whose credit is used up.
        refused: messages that were not sent for lack of credit.
    """

    def __init__(self, messages_max: int, bytes_max: int, trips: RoundTrips | None = None) -> None:
        self._round_trips = trips or RoundTrips()
        self.short: set[bytes] = set()
        self.refused = 0
        self._messages_max = messages_max
        self._bytes_max = bytes_max
        self._windows: dict[bytes, _PeerWindow] = defaultdict(_PeerWindow)

    def has_room(self, peer: bytes, now: float) -> bool:
        """Whether this peer may be sent one more message."""
        return peer not in self.short or now >= self._windows[peer].next_probe

    def take(self, peer: bytes, id: int, question: Question, *, fetches: bool = False) -> bool:
        """Take credit for a message; False if there is none. ``fetches``: it is a read."""
        _, now, _ = question
        if peer in self.short and not self.has_room(peer, now):
            self.refused += 1
            return False
        if id in self._windows[peer].questions:
            # A message that is sent twice is answered twice, but outstanding once.
            self._windows[peer].remove(id)
        self.take_from((peer,), id, question, fetches=fetches)
        return True

    def take_from(
        self, peers: Iterable[bytes], id: int, question: Question, *, fetches: bool
    ) -> None:
        """Take credit for a new message to peers that have some."""
        size, now, _ = question
        for peer in peers:
            window = self._windows[peer]
            window.questions[id] = question
            window.bytes = held = window.bytes + size
            if fetches:
                window.fetches[id] = now
            if held >= self._bytes_max or len(window.questions) >= self._messages_max:
                self.short.add(peer)
                window.next_probe = now + window.probe_pauses.take()

    def give_back(self, peer: bytes, id: int, now: float) -> float | None:
        """Return the credit of a message that was answered or never sent. Returns when it was sent,
        if it was outstanding."""
        window = self._windows.get(peer)
        if window is None or (question := window.questions.pop(id, None)) is None:
            return None
        size, asked, _ = question
        window.bytes -= size
        window.answered = asked
        # Earlier messages that are past their deadlines were lost, and return their credit too.
        while window.questions:
            oldest_id = next(iter(window.questions))
            _, oldest_asked, deadline = window.questions[oldest_id]
            if oldest_asked >= asked or deadline > now:
                break
            window.remove(oldest_id)
        if peer in self.short:
            window.probe_pauses.reset()
            if window.bytes < self._bytes_max and len(window.questions) < self._messages_max:
                self.short.discard(peer)
        if window.fetches:
            window.fetches.pop(id, None)
        return asked

    def forget(self, peer: bytes) -> None:
        """Drop everything that was outstanding on a closed connection."""
        self._windows.pop(peer, None)
        self.short.discard(peer)

    def note_late_read(self, peer: bytes, id: int) -> None:
        """Make ``is_behind`` count this forwarded read, which was so late that it was hedged."""
        window = self._windows[peer]
        if id in window.questions:
            _, asked, _ = window.questions[id]
            window.fetches[id] = asked
            window.fetches.move_to_end(id, last=False)

    def is_behind(self, peer: bytes, since: float, now: float) -> bool:
        """Whether a read sent before ``since`` is unanswered, and the answer may still come.

        A far peer gets two more round trips to answer (``patience``).

        An answer counts as lost once the read's deadline is ``ANSWER_LOST_SECONDS`` in the past.
        Otherwise the peer would always be asked last, and could never show that it answers again.
        """
        window = self._windows.get(peer)
        while window is not None and window.fetches:
            id, asked = next(iter(window.fetches.items()))
            if asked >= since or self._round_trips.patience(asked, (peer,)) >= since:
                break  # This read is not overdue, and those after it are younger.
            _, _, deadline = window.questions[id]
            if now < deadline + limits.ANSWER_LOST_SECONDS:
                return True
            del window.fetches[id]
        return False

    def is_silent(self, peer: bytes, now: float, *, at_one: bool = False) -> bool:
        """Whether the answer to a forwarded request is overdue, and may still come.

        An answer counts as lost once the request's deadline is ``ANSWER_LOST_SECONDS`` in the past.
        From then on, only a new request can show whether the peer answers.

        ``at_one`` means that the caller's request needs only one owner. In that case, a peer that
        has answered a later request does not count as silent. The earlier request is probably
        waiting at that peer for a quorum of owners, which the caller's request does not need.
        """
        window = self._windows.get(peer)
        if window is None:
            return False
        for _, asked, deadline in window.questions.values():
            # ``forward_late`` is the time after which a coordinator's answer is late.
            if asked + self._round_trips.forward_late >= now:
                return False  # This answer is not overdue, and those after it are younger.
            is_overtaken = at_one and asked < window.answered
            if not is_overtaken and now < deadline + limits.ANSWER_LOST_SECONDS:
                return True
        return False

    def refusal(self, peers: Iterable[bytes]) -> Refusal:
        """Why none of these peers can be asked; the text describes the one with most bytes
        outstanding."""
        held, messages = max((size, count) for count, size in map(self.outstanding, peers))
        return Refusal(
            "overloaded_owners",
            f"the key's owners are not keeping up: one owner has not answered {messages:,} of at "
            f"most {self._messages_max:,} requests, with {held:,} of at most {self._bytes_max:,} "
            "bytes",
        )

    def outstanding(self, peer: bytes) -> tuple[int, int]:
        """Messages and bytes that this peer has not answered."""
        window = self._windows.get(peer)
        return (len(window.questions), window.bytes) if window is not None else (0, 0)
