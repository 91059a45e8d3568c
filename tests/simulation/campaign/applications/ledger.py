"""The writers beside a backup, and their history (``checkers/backups.py``).

A value is a balance and a list. Transfers move money between accounts, and a *chain* is a quick
series of plain writes of different keys, of which a backup may only have a beginning. *Notes* are
inserted once, and then deleted, by plain calls and by transfers.
"""

from contextlib import contextmanager
from itertools import count
from typing import Final

from tests.simulation.campaign.applications.transactions import NOT_APPLIED
from tests.simulation.campaign.checkers.backups import Write, why_no_instant

BUCKET: Final = "ledger"
ACCOUNTS: Final = tuple(f"account {it}" for it in range(8))
LINKS: Final = tuple(f"link {it}" for it in range(6))
EMPTY: Final = (0, [])


class Ledger:
    """Its public coroutine functions are jobs."""

    def __init__(self, world, random):
        self._world, self._random = world, random
        self.history: list[Write] = []
        self._new_notes = (f"note {it}" for it in count())
        self._notes: list[str] = []

    def why_wrong(self, backup, begin_ns, end_ns):
        """What is wrong with the values of a backup, or "" if nothing is."""
        if total := sum(balance for balance, _ in backup.values()):
            return f"its balances have the sum {total}: {backup}"
        lists = {key: numbers for key, (_, numbers) in backup.items()}
        return why_no_instant(self.history, lists, begin_ns, end_ns)

    async def transfer(self, kv):
        random, bucket = self._random, kv.atomic(BUCKET)
        payer, payee, other = random.sample(ACCOUNTS, 3)
        amount = random.randint(1, 99)
        amounts = {payer: -amount, payee: amount}
        inserted = [next(self._new_notes)] if random.random() < 0.3 else []
        deleted = [self._notes.pop()] if self._notes and random.random() < 0.3 else []
        amounts |= dict.fromkeys(inserted + deleted, 0)
        read = [random.choice((other, *LINKS))] if random.random() < 0.3 else []
        attempts = []

        async def move(tx):
            for earlier in attempts[-1:]:
                earlier.aborted_ns = self._world.now_ns
            attempts.append(write := self._begin())
            for key in (*amounts, *read):
                balance, write.reads[key] = await tx[bucket].get(key, EMPTY)
                if key in deleted:
                    await tx[bucket].delete(key)
                elif key in amounts:
                    longer = [*write.reads[key], write.number]
                    await tx[bucket].put(key, (balance + amounts[key], longer))
            write.appends, write.deletes = [*amounts], "".join(deleted)

        with self._ending(attempts):
            await kv.transact(move)
        self._notes += inserted

    async def chain(self, kv):
        for key in self._random.sample(LINKS, 4):
            await self._append(kv, key)

    async def insert(self, kv):
        if await self._append(kv, key := next(self._new_notes)):
            self._notes.append(key)

    async def delete(self, kv):
        if self._notes:
            await self._append(kv, self._notes.pop(0), deletes=True)

    async def _append(self, kv, key, *, deletes=False):
        """A plain write. Returns whether it was applied."""
        bucket, write = kv.atomic(BUCKET), self._begin()
        entry = await bucket.read(key, EMPTY)
        balance, write.reads[key] = entry.value
        write.appends, write.deletes = [key], key if deletes else ""
        with self._ending([write]):
            longer = (balance, [*write.reads[key], write.number])
            if deletes:
                await bucket.delete(key)
            elif not await bucket.compare_and_set(key, longer, version=entry.version):
                write.aborted_ns = self._world.now_ns
        return write.end_ns < write.aborted_ns

    def _begin(self):
        self.history.append(write := Write(len(self.history), self._world.now_ns))
        return write

    @contextmanager
    def _ending(self, attempts):
        """Note how the last of these ends, if its caller learns that."""
        try:
            yield
        except NOT_APPLIED:
            for write in attempts[-1:]:
                write.aborted_ns = self._world.now_ns
            raise
        if attempts[-1].aborted_ns > self._world.now_ns:
            attempts[-1].end_ns = self._world.now_ns
