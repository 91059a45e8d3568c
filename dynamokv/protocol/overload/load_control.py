"""Load control: holds the parts of the overload protection of one process, as ``state.load``.

Each part decides one thing, and the code that sends or serves requests asks it directly.
"""

from __future__ import annotations

from collections.abc import Collection

from dynamokv import limits
from dynamokv.protocol.overload.admission import Admission
from dynamokv.protocol.overload.answer_times import AnswerTimes
from dynamokv.protocol.overload.background_rate import BackgroundRate
from dynamokv.protocol.overload.credit import Credit
from dynamokv.protocol.overload.hedging import Hedging
from dynamokv.protocol.overload.large_records import LargeRecords
from dynamokv.protocol.overload.queue_delay import QueueDelay
from dynamokv.protocol.overload.retry_budget import RetryBudget
from dynamokv.protocol.overload.round_trips import RoundTrips


class LoadControl:
    """The load control of one member or client. The arguments are its settings.

    Attributes:
        has_rate_limits: the runtime sets it if it limits the rate of calls to this member. The
            member then lets no other process cache its values (it makes no *loans*), because reads
            from such a cache would not be limited.
        round_trips: how far away each member is. Its ``distances`` is empty in a local network.
        admission: bounds the requests in flight, by count and by bytes. ``admission.trailing`` has
            the reads that have replied to their callers, and only wait for further owners' answers
            in order to repair outdated copies.
        large_records: bounds the bytes of stored records that the requests in flight hold.
        credit: flow control, which bounds the unanswered messages at each peer.
        hedging: decides when a read whose answer is late asks one more owner.
        answer_times: which peers *lag*: their recent answers were later than usual. It
            passes new read latencies to ``hedging.adapt``.
        retries: limits retries to a share of all requests.
        background_rate: throttles repair and the moves of partitions while these slow requests
            down. To notice that, it times all requests, so it also knows their number and their
            total duration.
        queue_delay: how long incoming messages have waited, so that expired requests are refused.
    """

    def __init__(
        self,
        *,
        in_flight_max: int,
        in_flight_bytes_max: int,
        credit_messages: int,
        credit_bytes: int,
        hedge_after: float,
        background_bytes_per_second: int | None,
    ) -> None:
        self.has_rate_limits = False
        self.round_trips = RoundTrips()
        self.admission = Admission(in_flight_max, in_flight_bytes_max)
        self.large_records = LargeRecords(in_flight_bytes_max)
        self.credit = Credit(credit_messages, credit_bytes, self.round_trips)
        self.hedging = Hedging(hedge_after)
        self.answer_times = AnswerTimes(self.hedging.adapt, self.round_trips)
        self.retries = RetryBudget(limits.RETRY_SHARE, limits.RETRY_BURST)
        self.background_rate = BackgroundRate(background_bytes_per_second)
        self.queue_delay = QueueDelay()

    def hedge_delay(self, asked: Collection[bytes]) -> float:
        """Seconds after which a read that has asked these replicas is *hedged*, that is, asks one
        more replica."""
        delay = self.hedging.delay
        answer_times = self.answer_times
        if answer_times.lags and not answer_times.lags.keys().isdisjoint(asked):
            # One of the asked replicas has lately answered later than usual. If enough of the
            # hedging budget is left, shorten the delay to ``outlier`` seconds, a multiple of the
            # usual answer time.
            delay = self.hedging.early(answer_times.reads.outlier, delay)
        # ``patience`` adds time for round trips to the farthest of the asked replicas.
        return self.round_trips.patience(delay, asked) if self.round_trips.distances else delay

    def figures(self) -> dict[str, int | float]:
        """The present load and the totals of requests, for reports."""
        requests, seconds = self.background_rate.answers()
        return {
            "requests": requests,
            "request_seconds": seconds,
            "in_flight_bytes": self.admission.bytes,
            "trailing_reads": len(self.admission.trailing),
            "hedge_after": self.hedging.delay,
            "background_bytes_per_second": self.background_rate.bytes_per_second,
        }

    def counters(self) -> dict[str, int]:
        """Work that was refused or slowed so far, for ``metrics()``."""
        return {
            "expired": self.queue_delay.expired,
            "credit_refused": self.credit.refused,
            "hedges_refused": self.hedging.budget.refused,
            "retries_refused": self.retries.refused,
            "background_slowed": self.background_rate.hindered,
        }
