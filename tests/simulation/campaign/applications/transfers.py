"""A bank: transfers between accounts, read-only audits, and plain atomic calls beside them.

Transfers also append to statements in two caches, whose values are evicted, expire and are cleared.

Rules:
    - Accounts begin at zero, and may be overdrawn. So every audit finds the sum of the deposits: at
      least those acknowledged before it, and at most those begun and not refused.
    - A deposit with a ``request`` id counts once, and each of its repeats gets the same answer.
    - After a clear, no statement has a transfer that was acknowledged before that clear began.
    - After healing, all clear marks go, although nobody visits the keys that dead callers hold.
"""

from contextlib import suppress
from itertools import count
from typing import Final

from dynamokv.api.large.clearing import mark_cleared
from dynamokv.errors import Indeterminate
from tests.simulation.campaign.applications.clears import await_sweep
from tests.simulation.campaign.applications.transactions import (
    COMMIT_STEPS,
    NOT_APPLIED,
    CallerDied,
    TransactionUsers,
)
from tests.support.handles import scope_of

ACCOUNTS: Final = tuple("abcde")
UNIT: Final = 10_000
"""Transfers are multiples of this, and a deposit is 1. So no deposit hides half a transfer."""

CACHES: Final = ("c", "statements")
"""The name of the first sorts before that of the accounts, so its key becomes the primary."""

TTLS: Final = (None, None, 0.02, 0.5)
"""Of a statement. It may expire while it is held, or long before the run ends."""

LETTERHEAD: Final = bytes(300)
"""Smaller values are not worth an expiry sweep."""


class Transfers(TransactionUsers):
    """All customers of one run."""

    name = "transfers"
    evidence = "calls of the bank"

    def __init__(self, world):
        super().__init__(world)
        self._certain_deposits = self._possible_deposits = 0
        self._numbers, self._acknowledged = count(), set()

    def mix(self):
        clears = {self._clear: 0.5, self._clear_after_a_death: 1.5}
        plain = {self._deposit: 2, self._deposit_with_id: 1.5, self._rewrite: 1}
        return {self._transfer: 6, self.judge: 2} | plain | clears

    def all_keys(self, kv):
        return ((kv.atomic(name), it) for name in ("accounts", *CACHES) for it in ACCOUNTS)

    def check(self):
        self._finish()
        await_sweep(self.world)
        super().check()

    async def _transfer(self, kv, cache=None):
        payer, *payees = self.random.sample(ACCOUNTS, self.random.choice((2, 2, 2, 3)))
        amount, number = UNIT * self.random.randint(1, 99), next(self._numbers)
        if cache is None and self.random.random() < 0.4:
            cache = self.random.choice(CACHES)
        ttl, evict = self.random.choice(TTLS), self.random.random() < 0.7

        async def transfer(tx):
            accounts = tx[kv.atomic("accounts")]
            for payee in payees:
                await accounts.decr(payer, amount)
                await accounts.incr(payee, amount)
            if cache:
                statements = tx[kv.atomic(cache, evict=evict)]
                lines = await statements.get(payer, [LETTERHEAD])
                await statements.put(payer, [*lines, number], ttl=ttl)

        await kv.transact(transfer)
        self._acknowledged.add(number)

    async def _clear_after_a_death(self, kv):
        """By chance alone, a clear would seldom meet an intent that decides others."""
        cache = self.random.choice((CACHES[0], *CACHES))
        kv.session.dies_at = step = self.random.choice((*COMMIT_STEPS, COMMIT_STEPS[-1]))
        try:
            await self._transfer(kv, cache)
        except CallerDied:
            if await self._clear(kv, cache) and kv.session.dies_at is None:
                self.world.happened[f"clears after a death before {step.name}"] += 1

    async def _clear(self, kv, name=None):
        """Returns whether it has cleared the cache."""
        world, cache = self.world, kv.atomic(name or self.random.choice(CACHES))
        earlier = set(self._acknowledged)
        # Each mark is a vote, and no fault takes writes from a member that has voted since.
        if self.random.random() < 0.2 or (world.round and world.round.alone):
            await cache.clear()
            world.happened["clears key by key"] += 1
        elif await cache._run(mark_cleared(scope_of(cache))):
            world.happened["clears by a mark"] += 1
        else:
            return False
        # A read ends the transaction of a dead caller, which the sweep shall meet too.
        for key in ACCOUNTS if self.random.random() < 0.5 else ():
            if left := earlier.intersection(await cache.get(key, [])):
                self.report(f"the transfers {sorted(left)} are in the cache after a clear")
        return True

    async def _deposit(self, kv):
        self._possible_deposits += 1
        try:
            await kv.atomic("accounts").incr(self.random.choice(ACCOUNTS))
        except NOT_APPLIED:
            self._possible_deposits -= 1
            raise
        self._certain_deposits += 1

    async def _deposit_with_id(self, kv):
        """It is repeated after any outcome, also after its caller has died."""
        key, request = self.random.choice(ACCOUNTS), f"deposit {next(self._numbers)}"
        answers = []
        self._possible_deposits += 1
        for _ in range(3):
            with suppress(CallerDied, Indeterminate, *NOT_APPLIED):
                answers.append(await kv.atomic("accounts").incr(key, request=request))
                self._certain_deposits += len(answers) == 1
        if len(set(answers)) > 1:
            self.report(f"{request} has returned {answers}")

    async def _rewrite(self, kv):
        """This would undo a transfer that had kept the account's version."""
        accounts, key = kv.atomic("accounts"), self.random.choice(ACCOUNTS)
        entry = await accounts.read(key, 0)
        await accounts.compare_and_set(key, entry.value, version=entry.version)

    async def judge(self, kv):
        async def audit(tx):
            return [await tx[kv.atomic("accounts")].get(it, 0) for it in ACCOUNTS]

        least = self._certain_deposits
        balances = await kv.transact(audit)
        self.world.happened["audits"] += 1
        if not least <= sum(balances) <= self._possible_deposits:
            self.report(f"{least} to {self._possible_deposits} deposits have become {balances}")
