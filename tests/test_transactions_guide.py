"""The recipes in the pages on transactions hold after an error, and against a rival."""

import pytest

import dynamokv
from tests.api.atomic.callers import elsewhere
from tests.documents import ROOT, functions_in, program, python_blocks


def functions_of(page, **names):
    return functions_in(program([*python_blocks((ROOT / page).read_text("utf-8"))]), **names)


def test_a_refused_transfer_changes_nothing_and_can_be_repeated(dynamokv_node):
    kv, accounts = dynamokv_node, dynamokv_node.atomic("accounts")
    guide = functions_of("docs/guides/transactions.md", accounts=accounts, transfers=kv.atomic("t"))
    with pytest.raises(ValueError, match="funds"):
        kv.transact(guide.transfer, "t1", "ada", "bob", 30)
    accounts.incr("ada", 100)
    kv.transact(guide.transfer, "t1", "ada", "bob", 30)
    assert dict(accounts.items()) == {"ada": 70, "bob": 30}


def test_a_guard_key_detects_a_phantom(dynamokv_node):
    kv, attempts = dynamokv_node, []
    book = functions_of("docs/reference/api/transactions.md", dynamokv=dynamokv).book

    def book_and_be_overtaken(tx):
        attempts.append(book(tx, kv, "attic", 9, 11))
        if len(attempts) == 1:
            assert elsewhere(kv.transact, book, kv, "attic", 10, 12)

    kv.transact(book_and_be_overtaken)
    assert attempts == [True, False]
    assert [hours for _, hours in kv.atomic("bookings").ordered("attic").items()] == [[10, 12]]
