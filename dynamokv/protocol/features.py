"""The feature levels of members. A ring is upgraded one member at a time, so they may differ.

A member is asked when it is first needed, and again after its connection broke: it may have been
restarted with another release.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Final

from dynamokv.protocol.effects import Effect, Send
from dynamokv.protocol.process_state import ProcessState
from dynamokv.wire.messages import Failed, FailedCode, TopologyRequest
from dynamokv.wire.polls import ASKS_FEATURES

ASK_AGAIN_SECONDS: Final = 0.5
"""Time after which a member that has not answered is asked again."""


class PeerFeatures:
    """What this process knows of the releases of its members.

    Attributes:
        levels: the feature level of each member that has answered.
    """

    def __init__(self, state: ProcessState) -> None:
        self.levels: dict[bytes, int] = {}
        self._state = state
        # For each member without an answer: when it was asked first, and when last.
        self._asked: dict[bytes, tuple[float, float]] = {}

    def ask(self, members: Iterable[bytes], now: float) -> list[Effect]:
        """Ask those of these members whose level is unknown, unless they were just asked."""
        effects: list[Effect] = []
        for member in members:
            first, last = self._asked.get(member, (now, -inf))
            if member not in self.levels and now >= last + ASK_AGAIN_SECONDS:
                self._asked[member] = first, now
                request = TopologyRequest(ASKS_FEATURES, self._state.settings.cluster)
                effects.append(Send(member, request))
        return effects

    def expects_answers(self, now: float) -> bool:
        """Whether a member was asked for the first time a moment ago, and has not answered."""
        return any(now < first + ASK_AGAIN_SECONDS for first, _ in self._asked.values())

    def on_answer(self, member: bytes, level: int) -> None:
        """A member has named its level; 0 if it has sent the topology instead."""
        if self._asked.pop(member, None) is not None:
            self.levels[member] = level

    def forget(self, member: bytes) -> None:
        """The connection to a member broke."""
        self.levels.pop(member, None)
        self._asked.pop(member, None)


def unsupported(member: str) -> Failed:
    """The failure of a request that this member would not understand."""
    text = (
        f"{member} runs an earlier release of dynamokv, which has no watches and no channels: "
        "upgrade all members of the ring first"
    )
    return Failed.because(0, FailedCode.UNSUPPORTED, text)
