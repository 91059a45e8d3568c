"""Finds the members that may hold hints: writes that an owner has yet to receive."""

from __future__ import annotations

from dynamokv.api.inspection.questions import ANSWER_MS, Inquiry
from dynamokv.api.plumbing.calls import Call
from dynamokv.api.plumbing.handles import BaseStore
from dynamokv.records.keys import name_of
from dynamokv.wire.messages.inspection import InspectTopic


def hint_holders(store: BaseStore, patience: float) -> Call[tuple[list[str], list[str]]]:
    """The addresses of the members that hold hints, and of those that do not answer.
    ``patience`` is as for ``Inquiry``."""
    inquiry = Inquiry(store._session.running().state, ANSWER_MS, patience)
    # The answer about any key names the targets of all the member's hints.
    answers = yield from inquiry.ask_all(InspectTopic.KEY, name_of(b"", b"-"))
    return (
        sorted(inquiry.address_of(it) for it, answer in answers.items() if answer.get("hinted")),
        sorted(address for it, address in inquiry.addresses.items() if it in inquiry.failures),
    )
