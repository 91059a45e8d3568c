"""A random network for the Paxos register: processes that vote and propose, lose and repeat
messages, crash, and come back with what was durable.

Every value names the voters of the next epoch, as a topology record does. So the voters change
while old messages are still on their way.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from itertools import combinations
from random import Random

from dynamokv.protocol.membership.agreeing.paxos import (
    AcceptorState,
    Chosen,
    RingAcceptor,
    RingProposer,
)
from dynamokv.types import NodeId
from dynamokv.wire.messages.votes import (
    NO_BALLOT,
    Outvoted,
    RingAccept,
    RingPrepare,
    Superseded,
    VoteAnswer,
    VoteRequest,
)

NAMES = [b"A", b"B", b"C", b"D", b"E"]


class TwoValues(AssertionError):
    """An epoch has two values, or one that was proposed for another epoch."""


class Process:
    """``disk`` survives a crash. ``unsynced`` has states on their way to it, each with what is done
    once it is durable."""

    def __init__(self, name: bytes) -> None:
        self.name = name
        self.disk = AcceptorState(0)
        self.start()

    def start(self) -> None:
        self.acceptor = RingAcceptor(self.disk)
        self.unsynced: list[tuple[AcceptorState, Callable[[], None]]] = []
        self.proposer: RingProposer | None = None
        self.epoch = 0  # Of the proposer.
        self.refused = NO_BALLOT

    def sync(self) -> None:
        written, self.unsynced = self.unsynced, []
        for state, then in written:
            self.disk = state
            then()


class Network:
    """``seen`` counts what happened, so that no test passes because nothing did."""

    def __init__(self, seed: int, voters: int) -> None:
        self.random = Random(seed)
        self.processes = {name: Process(name) for name in NAMES}
        self.first_voters = NAMES[:voters]
        self.chosen: dict[int, bytes] = {}
        self.proposed: set[tuple[int, bytes]] = set()
        self.messages: list[tuple[Process, Process, VoteRequest | VoteAnswer]] = []
        self.seen: Counter[str] = Counter()

    def voters(self, epoch: int, proposed: bytes = b"") -> list[bytes]:
        """The voters that record ``epoch`` names, whatever is proposed."""
        record = self.chosen[epoch] if epoch else b""
        names = record.partition(b" ")[0]
        return [bytes([letter]) for letter in names] or self.first_voters

    # --- what may happen --------------------------------------------------------------------------

    def run(self, steps: int) -> None:
        rare = [self.propose, self.repeat, self.learn, self.crash]
        processes = list(self.processes.values())
        for _ in range(steps):
            waiting = [process for process in processes if process.unsynced]
            at = self.random.randrange(len(self.messages) + len(waiting) + 1)
            if at == len(self.messages) + len(waiting) or self.random.random() < 0.03:
                event = self.random.choices(rare, [8, 4, 1, 2])[0]
                event(self.random.choice(processes))
            elif at < len(self.messages):
                self.deliver(at)
            else:
                waiting[at - len(self.messages)].sync()

    def deliver(self, at: int) -> None:
        """One of ten messages is lost, and one of ten will arrive again."""
        message = self.messages[at]
        if self.random.random() < 0.9:
            self.messages[at] = self.messages[-1]
            self.messages.pop()
        if self.random.random() < 0.9:
            self.arrive(*message)

    def crash(self, process: Process) -> None:
        self.seen["crashes with unsynced votes"] += bool(process.unsynced)
        process.start()
        self.check(process.acceptor.state.epoch)

    def learn(self, process: Process) -> None:
        if self.chosen:
            process.acceptor.adopt(self.random.choice(list(self.chosen)))

    def repeat(self, process: Process) -> None:
        if process.proposer is not None:
            self.send(process, process.proposer.requests())

    def propose(self, process: Process) -> None:
        """A new attempt; the process gives up the one that it was making."""
        process.proposer = None
        names = self.random.sample(NAMES, self.random.choice([1, 3, 5]))
        value = b"".join(names) + b" %d" % len(self.proposed)
        above, process.refused = process.refused, NO_BALLOT
        state, prepare = process.acceptor.new_ballot(NodeId(process.name), above)
        self.proposed.add((prepare.epoch + 1, value))

        def begin() -> None:
            voters = self.voters(prepare.epoch, value)
            process.proposer, process.epoch = RingProposer(prepare, value, voters), prepare.epoch
            self.send(process, process.proposer.requests())

        process.unsynced.append((state, begin))

    # --- what follows from it ---------------------------------------------------------------------

    def send(self, sender: Process, requests: list[tuple[bytes, VoteRequest]]) -> None:
        self.messages += [(sender, self.processes[name], request) for name, request in requests]

    def arrive(self, sender: Process, receiver: Process, message: VoteRequest | VoteAnswer) -> None:
        if isinstance(message, (RingPrepare, RingAccept)):
            self.vote(sender, receiver, message)
        elif receiver.proposer is not None and receiver.proposer.outcome is None:
            self.send(receiver, receiver.proposer.receive(sender.name, message))
            self.conclude(receiver, receiver.proposer)

    def vote(self, proposer: Process, voter: Process, request: VoteRequest) -> None:
        vote = voter.acceptor.receive(request)
        if vote is None:
            self.seen["voters that fetched a record"] += 1
            voter.acceptor.adopt(request.epoch)
            vote = voter.acceptor.receive(request)
            assert vote is not None
        self.check(request.epoch)
        state, answer = vote
        if state is None:
            self.messages.append((voter, proposer, answer))
        else:
            reply = voter, proposer, answer
            voter.unsynced.append((state, lambda: self.messages.append(reply)))

    def conclude(self, process: Process, proposer: RingProposer) -> None:
        match proposer.outcome:
            case Chosen(value):
                self.seen["chosen"] += 1
                epoch = process.epoch + 1
                if self.chosen.setdefault(epoch, value) != value:
                    raise TwoValues(f"{epoch}: {self.chosen[epoch]!r} and {value!r}")
                if (epoch, value) not in self.proposed:
                    raise TwoValues(f"{value!r} was not proposed for {epoch}")
                self.check(process.epoch)
                # Mostly it stops before it has stored the record, so that others choose it again.
                if self.random.random() < 0.3:
                    process.acceptor.adopt(epoch)
            case Superseded(epoch):
                self.seen["superseded"] += 1
                process.acceptor.adopt(epoch)
            case Outvoted(promised=promised):
                self.seen["refused"] += 1
                process.refused = promised

    def check(self, epoch: int) -> None:
        """Whichever majority the next proposer asks, it finds the chosen value."""
        value = self.chosen.get(epoch + 1)
        if value is None:
            return
        voters = self.voters(epoch)
        for majority in combinations(voters, len(voters) // 2 + 1):
            states = [self.processes[name].acceptor.state for name in majority]
            if max(state.epoch for state in states) > epoch:
                continue  # One of them refuses.
            votes = [state for state in states if state.epoch == epoch]
            found = max(((state.accepted, state.value) for state in votes), default=None)
            if found is None or found[1] != value:
                raise TwoValues(f"{epoch + 1}: {value!r} is chosen, and {found} would be next")

    # --- after the storm --------------------------------------------------------------------------

    def attempts_of_a_lone_proposer(self) -> int:
        """Messages arrive again, and one process proposes until a value is chosen. A minority of
        the newest voters may be down."""
        process = self.random.choice(list(self.processes.values()))
        newest = max(self.chosen, default=0)
        voters = self.voters(newest)
        others = [name for name in voters if name != process.name]
        down = self.random.sample(others, self.random.randint(0, (len(voters) - 1) // 2))
        for each in self.processes.values():
            each.start()
            # An old record may name voters that are all down, so it is not enough then.
            if down or each is not process:
                each.acceptor.adopt(newest)
        self.messages.clear()
        for attempt in range(1, 20):
            self.propose(process)
            while self.messages or any(each.unsynced for each in self.processes.values()):
                for each in self.processes.values():
                    each.sync()
                arriving, self.messages = self.messages, []
                for sender, receiver, message in arriving:
                    if receiver.name not in down:
                        self.arrive(sender, receiver, message)
            if process.proposer is not None and isinstance(process.proposer.outcome, Chosen):
                return attempt
        raise AssertionError("a lone proposer does not end")
