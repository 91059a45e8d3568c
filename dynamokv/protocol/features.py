"""The feature levels of members. A ring is upgraded one member at a time, so they may differ.

A member is asked when it is first needed, and again after its connection broke: it may have been
restarted with another release.
"""

from __future__ import annotations

from collections.abc import Iterable
from math import inf
from typing import Any, Final

from dynamokv.protocol.effects import Effect, Send
from dynamokv.wire.features import ASKS_FEATURES, Feature, Features
from dynamokv.wire.messages import Failed, FailedCode, TopologyReply, TopologyRequest

ASK_AGAIN_SECONDS: Final = 0.5
"""Time after which a member that has not answered is asked again."""


class PeerFeatures:
    """What this process knows of the releases of its members.

    Attributes:
        levels: the feature level of each member that has answered.
        last_levels: the same, also after its connection has broken.
    """

    def __init__(self, cluster: str) -> None:
        self.levels: dict[bytes, int] = {}
        self.last_levels: dict[bytes, int] = {}
        self._cluster = cluster
        # For each member without an answer: when it was asked first, and when last.
        self._asked: dict[bytes, tuple[float, float]] = {}

    def supports(self, member: bytes, feature: Feature) -> bool:
        """Whether a member is known to have this feature."""
        return self.levels.get(member, 0) >= feature

    def lacks(self, member: bytes, feature: Feature) -> bool:
        """Whether a member is known not to have this feature."""
        return self.levels.get(member, feature) < feature

    def ask(self, members: Iterable[bytes], now: float) -> list[Effect]:
        """Ask those of these members whose level is unknown, unless they were just asked."""
        effects: list[Effect] = []
        for member in members:
            first, last = self._asked.get(member, (now, -inf))
            if member not in self.levels and now >= last + ASK_AGAIN_SECONDS:
                self._asked[member] = first, now
                effects.append(Send(member, TopologyRequest(ASKS_FEATURES, self._cluster)))
        return effects

    def expects_answers(self, now: float) -> bool:
        """Whether a member was asked for the first time a moment ago, and has not answered."""
        return any(now < first + ASK_AGAIN_SECONDS for first, _ in self._asked.values())

    def receive(self, member: bytes, message: Any) -> int | None:
        """The level that a message names, or ``None``. It is kept if the member was asked."""
        kind = type(message)
        if kind is not Features and (kind is not TopologyReply or message.id != ASKS_FEATURES):
            return None
        level: int = message.level if kind is Features else 0
        if self._asked.pop(member, None) is not None:
            self.levels[member] = self.last_levels[member] = level
        return level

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
