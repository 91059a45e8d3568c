"""Mutants that tear transactions, block their keys, or let an index differ from its bucket."""

from tests.simulation.mutants.patch import Edit, Mutant

_HOLDING = "dynamokv.protocol.extensions.paxos.holding"

_EDITS = {
    "a hold ignores the version that was read": Edit(
        f"{_HOLDING}:hold", "request.expected != ANY_VERSION", "False"
    ),
    "a commit does not check the keys that it only read": Edit(
        "dynamokv.api.transactions.commit:Commit._prepare", "unchanged(checked)", "unchanged([])"
    ),
    "a waiting call undoes an intent of a committed transaction": Edit(
        "dynamokv.api.plumbing.held_keys:HeldKeys._resolve", "Release.APPLY", "Release.UNDO"
    ),
    "the transaction of a dead caller is never aborted": Edit(
        f"{_HOLDING}:hold", "began_ms=wall_ms", "began_ms=wall_ms, patience_ms=10**9"
    ),
    "a clear mark removes an intent": Edit(
        "dynamokv.protocol.base.cleared:emptied", "without_values(register.content)", 'b""'
    ),
    "a write leaves its old index entry behind": Edit(
        "dynamokv.api.indexes.index_entries:IndexEntries.changes",
        "changes[entry] = NO_ENTRY",
        "pass",
    ),
}

TRANSACTIONS = tuple(Mutant(name, edit, "transactions") for name, edit in _EDITS.items())
