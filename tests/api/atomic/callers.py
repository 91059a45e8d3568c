"""A caller whose transaction a test runs round by round, and may leave frozen or dead."""

from contextvars import Context

from dynamokv.api.plumbing import drivers
from dynamokv.api.transactions.transactions import transact
from dynamokv.wire.messages.atomic import (
    AtomicBatch,
    AtomicBatchDone,
    AtomicRequest,
    calls_of,
    encode_outcome,
)
from tests.support.handles import session_of


def elsewhere(call, *arguments, **options):
    """Make a call as another thread would, also from within a transaction's function."""
    return Context().run(call, *arguments, **options)


class SteppedCaller:
    """``store.transact(fn)``, which proceeds only when it is told to.

    Attributes:
        step: what it would do next: a request, a list of them, a pause, or a run of ``fn``. None
            once it has returned ``result``.
        runs: how often ``fn`` has begun.
    """

    def __init__(self, store, fn, timeout=60):
        self._session, self._fn, self.runs = session_of(store), fn, 0
        self._call = transact(store, self._run, (), timeout)
        self.resume(None)

    @property
    def requests(self):
        """The atomic calls of the next step."""
        steps = self.step if type(self.step) is list else [self.step]
        sent = [it for it in steps if type(it) in (AtomicRequest, AtomicBatch)]
        return [call for request in sent for call in calls_of(request)]

    def perform(self, step):
        """The outcome of a step. The transaction does not learn it."""

        def call():
            return (yield step)

        return drivers.run(self._session, call())

    def resume(self, outcome):
        """Tell the transaction the outcome of its step."""
        try:
            self.step = self._call.send(outcome)
        except StopIteration as done:
            self.step, self.result = None, done.value
        return self

    def resume_with(self, replies):
        """``resume`` with the replies to ``requests``, which were performed one by one."""
        if type(self.step) is AtomicBatch:
            return self.resume(AtomicBatchDone(0, [encode_outcome(*it[1:]) for it in replies]))
        return self.resume(replies if type(self.step) is list else replies[0])

    def advance(self):
        assert self.step is not None, "the transaction has ended"
        return self.resume(self.perform(self.step))

    def before(self, action):
        """Go on until the next step has a request with this action."""
        while all(it.action != action for it in self.requests):
            self.advance()
        return self

    def finish(self):
        while self.step is not None:
            self.advance()
        return self.result

    def _run(self, tx):
        self.runs += 1
        return self._fn(tx)
