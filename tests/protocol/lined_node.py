"""A single node behind the runtime's line, in which its deferred messages wait."""

from types import SimpleNamespace

from dynamokv.ports import WholeStore
from dynamokv.protocol.base import effects as e
from dynamokv.runtime.waiting.line import WaitingLine
from dynamokv.testing.simulation.schedule import nanoseconds
from tests.protocol.single_node import SingleNode


class LinedNode(SingleNode):
    """``after`` also returns the effects of the messages that the line has delivered meanwhile."""

    line = None

    def __init__(self, **options):
        super().__init__(**options)
        self._handlers, self._delivered = {}, []
        self._executor = SimpleNamespace(
            core=self.node,
            rows=WholeStore(),
            checked=(),
            retried=(),
            handle=self._handlers.__setitem__,
            perform=lambda effects: self._delivered.extend(self._perform(effects)),
        )
        self.line = WaitingLine(self.state, self._executor, self._later)

    def _later(self, seconds, action):
        self.schedule.after(nanoseconds(seconds), action)

    def step(self, event):
        if self.line is None or type(event) not in self._executor.watched:
            return super().step(event)
        effects = self._perform(self.line.step(event))
        for defer in [it for it in effects if type(it) is e.Defer]:
            effects.remove(defer)
            self._handlers[e.Defer](defer)
        return effects

    def after(self, seconds):
        self._delivered = []
        effects = super().after(seconds)
        return self._delivered + effects
