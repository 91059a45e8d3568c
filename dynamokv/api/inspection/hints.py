"""Finds the members that may hold hints: writes that an owner has yet to receive."""

from __future__ import annotations

from dynamokv.api.inspection.questions import ANSWER_MS, Inquiry
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.records.keys import name_of
from dynamokv.util.classes import NamedTuple
from dynamokv.wire.messages.inspection import InspectTopic


class HintHolders(NamedTuple):
    """What the members say of their hints.

    Attributes:
        holders: the addresses of the members that hold hints.
        silent: the addresses of the members that do not answer.
        are_deliverable: some of the hints are for a member that answers.
    """

    holders: list[str]
    silent: list[str]
    are_deliverable: bool


def hint_holders(store: BaseStore, patience: float) -> Call[HintHolders]:
    """Ask all members. A question may wait ``patience`` seconds for a rate limit."""
    inquiry = Inquiry(store._session.running().state, ANSWER_MS, patience)
    # Ask about an arbitrary key. Each answer lists as ``hinted`` all members for which its sender
    # keeps hints.
    answers = yield from inquiry.ask_all(InspectTopic.KEY, name_of(b"", b"-"))
    return HintHolders(
        sorted(
            inquiry.address_of(member) for member, answer in answers.items() if answer.get("hinted")
        ),
        sorted(
            address for member, address in inquiry.addresses.items() if member in inquiry.failures
        ),
        any(
            member in answers for answer in answers.values() for member in answer.get("hinted", ())
        ),
    )
