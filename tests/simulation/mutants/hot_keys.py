"""Mutants that mix up the calls or the keys of one batch."""

from tests.simulation.mutants.patch import Edit, Mutant

_SPLIT = "dynamokv.runtime.calls.shared_put:SharedPut.split"
_ORDER = "dynamokv.runtime.calls.put_order:PutOrder"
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
        "runtime/waiting/test_line.py",
    ),
    Mutant(
        "a thread's put overtakes that of another thread",
        Edit(f"{_ORDER}.add", "name in self._claims", "False"),
        "runtime/calls/test_put_order.py",
    ),
    Mutant(
        "a put overtakes the later part of a batch",
        Edit(f"{_ORDER}.add", "name in self._reserved", "False"),
        "runtime/calls/test_put_order.py",
    ),
    Mutant(
        "an owner does not report an expiry that a write replaces",
        Edit("dynamokv.protocol.replica.requests:_merge", "message.purpose is EXPIRY", "False"),
        "protocol/coordinator/test_kept_expiry.py",
    ),
    Mutant(
        "one context lets a whole batch keep its siblings",
        Edit("dynamokv.protocol.fast_path.put:start", "= all(request", "= any(request"),
        "protocol/coordinator/test_hot_keys.py",
    ),
    Mutant(
        "an owner that has not confirmed gets only the reissued keys",
        Edit(_REISSUE, "in quorum.yes", "in quorum.owners"),
        "protocol/coordinator/test_hot_keys.py",
    ),
)
