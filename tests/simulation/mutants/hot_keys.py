"""Mutants that mix up the calls or the keys of one batch."""

from tests.simulation.mutants.patch import Edit, Mutant

_SPLIT = "dynamokv.runtime.calls.shared_put:SharedPut.split"
_COORDINATOR = "dynamokv.protocol.coordinator"
_REISSUE = f"{_COORDINATOR}.put:PutOp._reissue"

_EDITS = {
    "a replaced put gets the context of the later one": Edit(
        _SPLIT, "self._senders[at] == ticket", "True"
    ),
    "a repeated name ignores its earlier record": Edit(
        f"{_COORDINATOR}.new_versions:make", "earlier.get(key) or ", ""
    ),
    "the finished part of a put waits for no holder": Edit(
        _REISSUE,
        "self._acknowledge(state, this_round, writes.take_finished())",
        "NodeState.acknowledge(state, this_round, self._receipt(writes.take_finished()), None)",
    ),
    "the finished part of a put answers for all keys": Edit(
        f"{_COORDINATOR}.write_set:WriteSet.take_finished", "] = PutError.ELSEWHERE", "] = 0"
    ),
    "a record that differs passes for the same": Edit(
        "dynamokv.protocol.replica.requests:_differing", "shown[at] = record", "pass"
    ),
}

HOT_KEYS = (
    *(Mutant(name, edit, "hot-keys") for name, edit in _EDITS.items()),
    Mutant(
        "a write overtakes one of its key that waits for room",
        Edit("dynamokv.runtime.waiting.needs:names_written", "message.names if", "() if"),
        "bounded",
    ),
    Mutant(
        "a put overtakes a batch that has taken its key to another owner",
        Edit(f"{_COORDINATOR}.forward:ForwardOp.start", " or len(request.names) > 1", ""),
        "protocol/coordinator/test_put_order.py",
    ),
    Mutant(
        "a sibling is sent behind a put that may be reissued",
        Edit(f"{_COORDINATOR}.forward:_may_replace", "return not ", "return False and not "),
        "protocol/coordinator/test_put_order.py",
    ),
    Mutant(
        "one context lets a whole batch keep its siblings",
        Edit("dynamokv.protocol.fast_path.put:start", "keys), all(", "keys), any("),
        "protocol/coordinator/test_hot_keys.py",
    ),
    Mutant(
        "an owner that has not confirmed gets only the reissued keys",
        Edit(_REISSUE, "in quorum.yes", "in quorum.owners"),
        "protocol/coordinator/test_hot_keys.py",
    ),
)
