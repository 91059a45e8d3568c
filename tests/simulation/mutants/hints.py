"""Mutants of what is kept for members that are away (section 6 of the protocol's rules)."""

from __future__ import annotations

from typing import Final

from dynamokv.protocol.coordinator.put import PutOp
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.hinted_handoff import delivery
from dynamokv.protocol.hinted_handoff.delivery import HintDelivery
from dynamokv.protocol.stored.hint_store import HintStore
from tests.protocol.hinted_handoff import test_delivery
from tests.simulation.collecting_trial import nothing_deleted_returns
from tests.simulation.mutants.patch import Edit, Mutant, shown_by

HINTS: Final = (
    Mutant(
        "a hint goes before it is acknowledged",
        "only an acknowledgement removes a hint",
        (
            Edit(
                HintDelivery.deliver,
                "return [*effects, Send(target, message)]",
                "return [*effects, Write(hints.forget(page.rows)), Send(target, message)]",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a page that is refused counts as delivered",
        "what failed was not done, whatever else was",
        (
            Edit(
                HintDelivery.on_reply,
                "m.Refused(reason=m.RefusedReason.OUTDATED)",
                "m.Refused()",
            ),
        ),
        trial=nothing_deleted_returns,
    ),
    Mutant(
        "a hint goes though it changed",
        "a hint goes only if it is the one that was sent",
        (Edit(HintStore.forget, "if self._read(at) == value", "if self._read(at)"),),
        trial=shown_by(test_delivery.test_a_hint_that_changed_under_way_is_sent_again),
    ),
    Mutant(
        "hints are forgotten at a restart",
        "the sums are found again by reading the rows",
        (
            Edit(
                HintStore.count,
                "self._reader.scan(self._cursor, end)",
                "()",
            ),
        ),
    ),
    Mutant(
        "a stand-in without room says that it keeps",
        "what does not fit is refused before anybody relies on it",
        (Edit(HintStore.add_data, "    return rows", "    return rows or []"),),
    ),
    Mutant(
        "a stand-in says so before it is durable",
        "a hint is acknowledged by the log",
        (
            Edit(
                delivery.serve_hint,
                ", done, HintsRefused(peer, message.id))]",
                "), done]",
            ),
        ),
    ),
    Mutant(
        "a stand-in counts for a strict write",
        "sloppy=False counts owners only",
        (Edit(PutOp.__init__, "request.sloppy and request.level", "request.level"),),
    ),
    Mutant(
        "a stand-in counts for ALL",
        "ALL means the owners",
        (
            Edit(
                PutOp.__init__,
                "request.sloppy and request.level != Consistency.ALL",
                "request.sloppy",
            ),
        ),
    ),
    Mutant(
        "a receipt does not say that it is sloppy",
        "a read meets owners only, so whoever counts others has to say so",
        (
            Edit(
                Quorum.sloppy,
                "return bool(self.fallbacks) and not",
                "self.fallbacks.clear()\n    return False and not",
            ),
        ),
    ),
)
