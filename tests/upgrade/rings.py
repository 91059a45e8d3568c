"""A ring whose members are processes of any release, with fixed addresses and directories."""

from concurrent.futures import ThreadPoolExecutor
from functools import partial

from tests.support.ports import free_addresses
from tests.upgrade.programs.handles import own_counters
from tests.waiting import SECONDS, pass_time, until

SMALL = {"partitions": 8, "durability": "os"}

POLL_SECONDS = 0.05
"""A question takes a process from its work, so ``settle`` asks less often than ``until``."""


class Ring:
    """``members`` has those that run, by the numbers of their hosts.

    ``regions`` has the region of each host, and ``settings`` are those of all members.
    """

    def __init__(self, folder, *, regions=(), **settings):
        self.addresses, self.members = free_addresses(8), {}
        self._folder, self._regions, self._settings = folder, regions, SMALL | settings

    def directory(self, number):
        return self._folder / f"host-{number}"

    @property
    def seeds(self):
        return [self.addresses[number] for number in self.members]

    def found(self, release, size=3, **settings):
        for number in range(size):
            self.start(release, number, **settings)
        self.settle()
        return self

    def start(self, release, number, **settings):
        settings = self._settings | {"seeds": self.seeds or [self.addresses[number]]} | settings
        if self._regions:
            settings["region"] = self._regions[number]
        self.members[number] = release.join(
            self.addresses[number], data_dir=str(self.directory(number)), **settings
        )
        return self.members[number]

    def start_together(self, releases, **settings):
        """One member on each of the first hosts, at once, because each may wait for the others."""
        numbers = range(len(releases))
        start = partial(self.start, seeds=self.addresses[: len(releases)], **settings)
        with ThreadPoolExecutor(len(releases)) as pool:
            self.members = dict(enumerate(pool.map(start, releases, numbers)))
        self.wait_until_linked()

    def attach(self, release, number):
        """A worker of a shared member, which never takes that member over."""
        settings = self._settings | {"shared": "attach"}
        return release.join(data_dir=str(self.directory(number)), **settings)

    def stop(self, *numbers):
        """These members, or all."""
        for number in numbers or [*self.members]:
            self.members.pop(number).close()

    def kill(self, *numbers):
        """These members, or all, at one moment: none sees another one die."""
        dying = [self.members.pop(number) for number in numbers or [*self.members]]
        for member in dying:
            member.freeze()
        for member in dying:
            member.kill()

    def statuses(self):
        return [member.status() for member in self.members.values()]

    def wait_until(self, condition, what, seconds=2 * SECONDS, *, of=all):
        """Until the statuses of all members meet a condition, or with ``of=any`` that of one."""

        def is_met():
            pass_time(POLL_SECONDS)
            return of(map(condition, self.statuses()))

        until(is_met, what, seconds)

    def wait_until_linked(self):
        def sees_all(status):
            up = {it["address"] for it in status["members"].values() if it["state"] == "up"}
            return up == {*self.seeds}

        self.wait_until(sees_all, "the members see each other")

    def settle(self):
        def is_settled(status):
            stages = {it["stage"] for it in status.get("regions", {}).values()}
            return not (status.get("changes") or status["filling"] or stages - {"serving"})

        self.wait_until_linked()
        self.wait_until(is_settled, "no partition moves, and all regions serve")


def assert_understood_all(handle):
    """A message that a process does not know rejects its frame. ``unexpected_messages`` proves
    nothing: it also counts the gossip of a member that has just joined or left."""
    counters = handle.run(own_counters)
    assert counters["frames_received"]
    faults = [name for name in counters if name.startswith(("poison", "frames_rejected"))]
    assert not {name: counters[name] for name in faults if counters[name]}
