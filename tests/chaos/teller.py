"""A process of the bank: a member, a shared worker or a client that transfers money and audits.

A transfer changes two accounts and their index entries, and adds a receipt to the ledger. The
process reports the state of each call at once, so that a kill cannot take an acknowledgement back.
"""

import asyncio
import os
import random
import threading
from contextlib import contextmanager
from typing import Final

import dynamokv
from tests.chaos.member import Worker

ACCOUNTS: Final = [f"account-{number}" for number in range(12)]
OPENING: Final = {"balance": 100, "transfers": 0}
TOTAL: Final = OPENING["balance"] * len(ACCOUNTS)
BY_BALANCE: Final = dynamokv.Index("balance", lambda account: ("all", account["balance"]))

PAUSE_SECONDS_MAX: Final = 0.8
AUDIT_SHARE: Final = 0.1


def books(kv):
    """The accounts and the ledger."""
    return kv.atomic("accounts", indexes=[BY_BALANCE]), kv.atomic("ledger").ordered("receipts")


def after(account, amount):
    return {"balance": account["balance"] + amount, "transfers": account["transfers"] + 1}


class Teller(Worker):
    """Its thread makes one call at a time, by the blocking or the asyncio API at random."""

    def __init__(self, kv, pipe):
        super().__init__(kv, pipe)
        self._accounts, self._ledger = books(kv)
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._work, daemon=True)

    def begin_work(self):
        self._thread.start()

    def end_work(self):
        self._over.set()
        self._thread.join()

    def _work(self):
        while not self._over.wait(random.uniform(0, PAUSE_SECONDS_MAX)):
            id, amount = os.urandom(8).hex(), random.randint(1, 50)
            amounts = dict(zip(random.sample(ACCOUNTS, 2), (-amount, amount), strict=True))
            if random.random() < AUDIT_SHARE:
                with self._reported(id, "audited"):
                    assert self.kv.transact(self._audit, timeout=1) == TOTAL
            elif random.getrandbits(1):
                with self._reported(id, "acknowledged"):
                    self.kv.transact(self._transfer, id, amounts)
            else:
                with self._reported(id, "acknowledged"):
                    asyncio.run(self.kv.asyncio.transact(self._transfer_async, id, amounts))

    @contextmanager
    def _reported(self, id, outcome):
        try:
            yield
        except dynamokv.Indeterminate:
            outcome = "indeterminate"
        except dynamokv.QuorumError, dynamokv.Overloaded:
            outcome = "refused"
        self.say({"acked": [id, outcome]})

    def _audit(self, tx):
        found = tx[self._accounts].batch_get(ACCOUNTS, partial=True)
        found.raise_for_errors()
        return sum(it["balance"] for it in found.values())

    def _transfer(self, tx, id, amounts):
        accounts, receipt = tx[self._accounts], {}
        for name, amount in amounts.items():
            receipt[name] = accounts[name], amount
            accounts[name] = after(*receipt[name])
        assert tx[self._ledger].add(id, receipt), "a committed transfer was repeated"
        self.say({"acked": [id, "unfinished"]})

    async def _transfer_async(self, tx, id, amounts):
        accounts, receipt = tx[self._accounts], {}
        for name, amount in amounts.items():
            receipt[name] = await accounts.get(name), amount
            await accounts.put(name, after(*receipt[name]))
        assert await tx[self._ledger].add(id, receipt), "a committed transfer was repeated"
        self.say({"acked": [id, "unfinished"]})


def main(pipe, log, environment, options):
    """The life of the process. With the option ``nodes``, it is a client."""
    os.environ.update(environment)
    with log.open("ab") as stderr:
        os.dup2(stderr.fileno(), 2)
    kv = dynamokv.connect(options["nodes"]) if "nodes" in options else dynamokv.join(**options)
    teller = Teller(kv, pipe)
    hello = {"address": "", "node_id": ""} if "nodes" in options else teller.hello()
    teller.say({"id": 0, "gave": hello})
    while request := pipe.recv():
        teller.answer(request)
