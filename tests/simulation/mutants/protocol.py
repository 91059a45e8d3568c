"""Mutants of what members agree on: quorums, identity, topology; and, from ``versions.py``,
versions.

Each names the rule that its safeguard keeps; the sections are those of the protocol's rules.
"""

from __future__ import annotations

from typing import Final

from dynamokv.causality.hlc import HybridClock
from dynamokv.protocol import identity, replica
from dynamokv.protocol.coordinator import read_repair
from dynamokv.protocol.coordinator.forward import ForwardOp
from dynamokv.protocol.coordinator.get import GetOp
from dynamokv.protocol.coordinator.pending import PendingRequests
from dynamokv.protocol.coordinator.quorum import Quorum
from dynamokv.protocol.membership.joining.join_server import JoinServer
from dynamokv.protocol.membership.joining.seeker import Seeker
from dynamokv.protocol.membership.lifecycle import Lifecycle
from dynamokv.protocol.node import MemberNode
from dynamokv.protocol.node_state import NodeState
from dynamokv.ring.record_codec import is_known
from dynamokv.types import replicas_needed
from tests.protocol import test_damaged_store, test_identity, test_replica
from tests.protocol.membership import test_lifecycle
from tests.protocol.membership.joining import test_founding, test_join_server, test_one_ring
from tests.simulation import test_restarts
from tests.simulation.mutants.patch import Edit, Mutant, shown_by
from tests.simulation.mutants.versions import VERSIONS
from tests.simulation.stale_copy import a_read_repairs

IDENTITY: Final = (
    Mutant(
        "the actor survives a crash",
        "every start that does not follow a clean stop has a new actor",
        (Edit(identity.next_life, "before.clean and not forgot", "not forgot"),),
    ),
    Mutant(
        "the actor survives a refused write",
        "once a write is known elsewhere and not here, the next dot has a new actor",
        (
            Edit(
                MemberNode._on_write_failed,
                "self.state.writable = False\n        self.state.take_new_actor()",
                "self.state.writable = False",
            ),
        ),
    ),
    Mutant(
        "a member serves before its identity is durable",
        "nothing is minted before the identity of this life is durable",
        (
            Edit(
                Lifecycle.could_serve,
                "self.identity.is_durable and self.state.topology",
                "self.state.topology",
            ),
        ),
        trial=shown_by(test_restarts.test_two_lives_give_no_two_writes_the_same_name),
    ),
    Mutant(
        "time goes back with the wall clock",
        "a dot's time is above every time of its actor that was used before",
        (Edit(HybridClock.tick, "if time < after:", "if False:"),),
    ),
    *(
        Mutant(
            f"the ceiling stays behind at {who}",
            "the first write past the clock ceiling stores a new one",
            (Edit(method, "self.needs_ceiling = True", "pass"),),
            trial=shown_by(
                test_identity.test_time_does_not_go_back_behind_the_first_write_after_a_pause,
                False,
                True,
            ),
        )
        for who, method in (("a coordinator", HybridClock.tick), ("a replica", HybridClock.observe))
    ),
    Mutant(
        "lost promises are bounded by the time of the last write",
        "a member that may have lost a promise refuses all terms so far",
        (Edit(MemberNode.start, "state.next_ceiling()", "state.hybrid.last"),),
        trial=shown_by(test_identity.test_an_idle_member_that_crashes_refuses_all_earlier_terms),
    ),
    Mutant(
        "a record that cannot be read is forgotten quietly",
        "a write that builds on nothing, because its disk failed, has a new actor",
        (
            Edit(
                NodeState.held,
                "self.damaged_read([partition])\n        self.take_new_actor()",
                "self.damaged_read([partition])",
            ),
        ),
        trial=shown_by(test_damaged_store.test_a_write_erases_nothing_that_the_others_have),
    ),
)

QUORUMS: Final = (
    Mutant(
        "an ack that comes twice counts twice",
        "only distinct owners count, each once",
        (
            Edit(
                Quorum.add, "owner in self.owners and owner not in self.yes", "owner in self.owners"
            ),
        ),
    ),
    Mutant(
        "half of the owners is a quorum",
        "R + W > N, also where N is even",
        (Edit(replicas_needed, "replicas // 2 + 1", "(replicas + 1) // 2"),),
    ),
    Mutant(
        "a refusal counts as done",
        "what a replica refused, it does not hold",
        (
            Edit(
                MemberNode._on_reply,
                "if type(message) is m.Refused:",
                "if False:",
            ),
        ),
    ),
    Mutant(
        "a replica says done when its disk refused",
        "what a replica acknowledges is durable there",
        (
            Edit(replica.supersede, "done, refused", "done, done"),
            Edit(replica._join, "done, failed)]", "done, done)]"),
        ),
    ),
    Mutant(
        "a replica answers at once when nothing is new",
        "nothing new may still mean not durable yet",
        (
            Edit(
                replica._join,
                "joined = state.under_way(key)",
                "return [Send(peer, Replicated(message.id))]",
            ),
        ),
    ),
    Mutant(
        "what is under way is not written again",
        "a promise that counts on a write whose disk may yet refuse it writes it as well",
        (Edit(replica._join, "joined = state.under_way(key)", "pass"),),
        trial=shown_by(test_replica.test_what_a_disk_refused_is_written_by_the_next_promise_of_it),
    ),
    Mutant(
        "an answer that writes nothing does not wait",
        "an acknowledgement goes through the log, also with nothing to write",
        (
            Edit(
                replica._join,
                "done, failed)]",
                "done, failed)] if rows else [done]",
            ),
        ),
    ),
    Mutant(
        "a read trusts its own copy",
        "the reply is the join of all answers",
        (
            Edit(
                GetOp._reply,
                "joined = self._joined()",
                "joined = self.local or self._joined()",
            ),
        ),
    ),
    Mutant(
        "reads repair nothing",
        "whoever answered with less is sent the join",
        (Edit(GetOp._repair, "if self._unanimous():", "if self.replied:"),),
        trial=a_read_repairs,
    ),
    Mutant(
        "reads repair only others",
        "whoever answered with less is brought up to date, this node's own store too",
        (
            Edit(
                read_repair.repair,
                "effects += _repair_here(state, stale)",
                "continue",
            ),
        ),
        trial=a_read_repairs,
    ),
    Mutant(
        "a read shows what is not durable",
        "what a replica shows is durable there",
        (
            Edit(replica.serve_fetch, "state.reader.visible", "state.reader.newest"),
            Edit(GetOp._read_here, "state.reader.visible", "state.reader.newest"),
        ),
    ),
)

REQUESTS: Final = (
    Mutant(
        "a lost write is passed on again",
        "a write is passed on again only when it certainly was not applied",
        (
            Edit(
                ForwardOp.on_failure,
                "if not untouched and type(self.request) is PutRequest:",
                "if not untouched and state.node_id is None:",
            ),
        ),
    ),
    Mutant(
        "every refusal of an epoch sends a write again",
        "a request that began again already is not sent again",
        (
            Edit(
                PendingRequests.restart_outdated,
                "operation is not None and operation.epoch != state.epoch",
                "operation is not None",
            ),
        ),
    ),
    Mutant(
        "a deadline is forgotten after the hedge",
        "every request has one answer, within its deadline",
        (
            Edit(
                PendingRequests.tick,
                "heapq.heappush(timers, (again if again > now else operation.deadline, "
                "operation.id))",
                "pass",
            ),
        ),
    ),
    Mutant(
        "tickets are never dropped",
        "a core remembers nothing of a request that is over",
        (
            Edit(
                PendingRequests.end,
                "self.by_ticket.pop(ticket, None)",
                "pass",
            ),
        ),
    ),
    Mutant(
        "ids begin at 1 in every life",
        "a late reply to an earlier life meets no request",
        (
            Edit(
                PendingRequests.__init__,
                "int.from_bytes(state.rng.randbytes(6)) + 1",
                "1",
            ),
        ),
    ),
)

TOPOLOGY: Final = (
    Mutant(
        "an older topology is taken over",
        "a topology is taken over only when it is newer",
        (
            Edit(Lifecycle.adopt, "or topology.epoch <= state.epoch", "or not topology.epoch"),
            Edit(is_known, "epoch <= record.epoch", "epoch == record.epoch"),
        ),
        trial=shown_by(test_lifecycle.test_an_earlier_record_is_ignored),
    ),
    Mutant(
        "a founder does not ask first",
        "the founder founds only when no other seed knows a ring",
        (
            Edit(
                Seeker.tick,
                "self.asked_enough(now)",
                "True",
            ),
        ),
        # Members of campaigns say how many they expect, so they need not ask most of the seeds.
        trial=shown_by(
            test_one_ring.test_a_founder_without_data_waits_until_the_other_seeds_answer
        ),
    ),
    Mutant(
        "a founder is not elected",
        "where several seeds may found the ring, one needs the votes of most",
        (Edit(Seeker.tick, "are_enough and election.is_held", "False"),),
        trial=shown_by(test_founding.test_seeds_that_cannot_hear_each_other_found_one_ring),
    ),
    Mutant(
        "a winner is not told",
        "a seed that has lost the election names the winner",
        (Edit(Seeker.on_answer, "if message.detail in self.own:", "if False:"),),
        trial=shown_by(test_founding.test_a_winner_that_has_restarted_is_told_that_it_has_won),
    ),
    Mutant(
        "a founder does not believe who waits for a place",
        "a founder waits while somebody says that a member told it of a ring",
        (Edit(Seeker.asked_enough, "if now < self.hearsay_ends:", "if now < 0.0:"),),
        trial=shown_by(
            test_one_ring.test_a_founder_without_data_is_told_of_the_ring_by_a_waiting_member
        ),
    ),
    Mutant(
        "hearsay is passed on",
        "whoever was told of a ring by others that wait for a place tells nobody",
        (
            Edit(
                Seeker.on_answer,
                "message.reason in (JoinReason.BUSY, JoinReason.ASK)",
                "message.reason != JoinReason.NO_RING",
            ),
        ),
        trial=shown_by(
            test_founding.test_restarting_the_processes_one_by_one_founds_a_new_ring,
            None,
            ("n1", "n2", "n3"),
        ),
    ),
    Mutant(
        "a copied directory is let in",
        "one identity cannot run twice: the second is refused while the first answers",
        (
            Edit(
                JoinServer._change,
                "if not is_here and",
                "if False and",
            ),
        ),
        trial=shown_by(test_join_server.test_a_member_that_answers_at_its_address_has_not_moved),
    ),
    Mutant(
        "who is back elsewhere at once is taken for a copy",
        "whether a member is still at its old address is asked there",
        (
            Edit(
                JoinServer._if_alive,
                "state.linked - state.displaced",
                "state.linked",
            ),
        ),
        trial=shown_by(test_join_server.test_another_process_at_the_old_address_proves_the_move),
    ),
)

PROTOCOL: Final = (*VERSIONS, *IDENTITY, *QUORUMS, *REQUESTS, *TOPOLOGY)
