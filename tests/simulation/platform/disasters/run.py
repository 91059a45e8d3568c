"""One run: deploy the regions, strike them, and see that the messages lead to a whole ring.

Beside the checks of ``customers.py``: a region that was spared never stops for a rival, and no
record of production names a machine of a drill.
"""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from tests.platform.controller import MEETING_SECONDS
from tests.simulation.campaign.findings import Rule
from tests.simulation.platform.disasters.customers import Customers
from tests.simulation.platform.disasters.operator import Operator
from tests.simulation.platform.disasters.plan import Blow, Disaster, DisasterPlan
from tests.simulation.platform.disasters.site import Host, Site
from tests.simulation.platform.run import Result

TICK_SECONDS = 0.25
ORDER_SHARE = 0.1
LOOK_SHARE = 0.1
"""The shares of ticks with an order, and with a look of the operator."""
PROGRESS_DEADLINE_SECONDS = 90.0
ALONE_SECONDS = 20.0
"""Hosts that reach no ring have founded one by then, if they ever do."""


class Found(Exception):
    """Ends a run at its first findings, because later ones would follow from them."""


def play(plan: DisasterPlan) -> Result:
    site = Site(plan)
    try:
        with suppress(Found):
            Disasters(site).play()
    except Exception as error:
        site.journal.report(Rule.CRASH, f"{error!r}\n{traceback.format_exc()}")
    site.happened["simulated seconds"] = round(site.now())
    text = "\n".join([repr(plan), *site.journal.lines, ""])
    return Result(site.journal.findings, site.happened, Counter(), text)


class Disasters:
    def __init__(self, site: Site) -> None:
        self._site, self._journal, self._random = site, site.journal, site.cluster.random
        self._customers, self._operator = Customers(site), Operator(site)
        self._spared: list[Host] = []

    def play(self) -> None:
        site = self._site
        site.start(site.hosts)
        self._until(site.why_not_whole)
        site.ring = site.hosts[0].ring
        self._customers.begin()
        for disaster in site.plan.disasters:
            self._journal.note(f"== {disaster}")
            site.happened[disaster.blow] += 1
            struck = [host for host in site.hosts if host.region == disaster.region]
            self._spared = [host for host in site.hosts if host not in struck]
            {
                Blow.OUTAGE: self._return_with_disks,
                Blow.DROPPED: self._return_with_disks,
                Blow.REBUILT: self._rebuild,
                Blow.MOST_LOST: self._rebuild,
                Blow.EMPTIED: self._return_empty,
                Blow.DRILL: self._drill,
                Blow.SEEDLESS: self._drill,
            }[disaster.blow](disaster, struck)
            self._until(lambda: site.why_not_whole() or self._why_busy())
            self._journal.note("== the ring is whole; all keys are read")
            self._customers.check_disks()
            self._customers.read_all()

    # --- disasters --------------------------------------------------------------------------------

    def _return_with_disks(self, disaster: Disaster, struck: list[Host]) -> None:
        site = self._site
        self._take_last_orders(disaster.region, cut=disaster.cut or disaster.keeps_running)
        down = [] if disaster.keeps_running else struck
        site.stop(down)
        if disaster.blow is Blow.DROPPED:
            self._customers.apart = [host for host in struck if host.runs]
            self._give_up(struck)
            self._until_removed()
        else:
            self._idle(self._random.choice((3, site.plan.remove_after + 5)))
        self._pass_time(disaster)
        site.start(down)
        self._mend_link()

    def _rebuild(self, disaster: Disaster, struck: list[Host]) -> None:
        if disaster.blow is Blow.MOST_LOST:
            struck = self._random.sample(struck, len(struck) - 1)
            self._spared = [host for host in self._site.hosts if host not in struck]
        self._take_last_orders(disaster.region, cut=disaster.cut)
        self._destroy(struck)
        self._mend_link()
        if disaster.blow is Blow.REBUILT:
            self._until_removed()
        else:
            self._idle(self._random.choice((3, 15)))
        self._pass_time(disaster)
        self._site.start(struck)

    def _return_empty(self, disaster: Disaster, struck: list[Host]) -> None:
        """The operator learns only afterwards that the disks are lost, so nothing is dropped."""
        site = self._site
        self._take_last_orders(disaster.region, cut=disaster.cut)
        self._destroy(struck)
        lost, site.given_up = site.given_up, set()
        site.start(struck)
        if disaster.cut:
            self._customers.apart = struck
            self._let_serve(struck)
        self._pass_time(disaster)
        self._mend_link()
        site.skip_hours(disaster.hours)
        self._idle(3)
        site.given_up |= lost

    def _drill(self, disaster: Disaster, struck: list[Host]) -> None:
        site = self._site
        copies = [site.copy(host) for host in (struck + self._spared)[: disaster.copies]]
        self._spared = site.hosts
        if disaster.blow is Blow.DRILL:
            for copy in copies:
                copy.machine.settings["seeds"] = tuple(it.machine.address for it in copies)
        site.skip_hours(disaster.hours)
        self._idle(2)
        site.start(copies)
        self._let_serve(copies)
        site.stop(copies)
        site.copies = []

    # --- steps ------------------------------------------------------------------------------------

    def _take_last_orders(self, region: str, *, cut: bool) -> None:
        if cut:
            self._journal.note(f"{region} is cut off")
            self._site.network.cut_off(region)
        self._customers.order_at(self._site.hosts)
        self._idle(self._random.choice((TICK_SECONDS, 2)))

    def _give_up(self, hosts: list[Host]) -> None:
        self._site.given_up |= {host.member.state.node_id for host in hosts}
        self._customers.accept_loss(hosts)

    def _destroy(self, hosts: list[Host]) -> None:
        self._site.stop(hosts)
        self._give_up(hosts)
        self._customers.destroy(hosts)

    def _until_removed(self) -> None:
        def why_not() -> str:
            named = {member.node_id for host in self._spared for member in host.record.members}
            return "lost members stay" if named & self._site.given_up else self._why_busy()

        self._until(why_not)
        self._customers.hold_lock(self._spared[-1])
        self._idle(1)

    def _why_busy(self) -> str:
        return "a command does not end" if self._operator.command else ""

    def _pass_time(self, disaster: Disaster) -> None:
        self._site.skip_hours(disaster.hours)
        if disaster.restarts:
            self._site.stop(self._spared, cleanly=True)
            self._site.start(self._spared)
            # Empty hosts that find no process at any seed cannot tell that from a first deploy.
            self._until(lambda: "" if all(it.runs for it in self._spared) else "hosts are down")

    def _let_serve(self, hosts: list[Host]) -> None:
        site, end = self._site, self._site.now() + ALONE_SECONDS
        while site.now() < end and not all(site.health(host).ready for host in hosts):
            self._tick()
        self._customers.order_at(hosts)
        self._idle(2)

    def _mend_link(self) -> None:
        self._journal.note("all links work")
        self._site.network.heal()
        if self._customers.apart:
            self._idle(MEETING_SECONDS)
            self._customers.apart = []

    def _idle(self, seconds: float) -> None:
        for _ in range(round(seconds / TICK_SECONDS)):
            self._tick()

    def _until(self, why_not: Callable[[], str]) -> None:
        deadline = self._site.now() + PROGRESS_DEADLINE_SECONDS
        while flaw := why_not():
            if self._site.now() > deadline:
                self._journal.report(Rule.LIVENESS, f"no advice has helped: {flaw}")
            self._tick()

    def _tick(self) -> None:
        site = self._site
        site.cluster.run(TICK_SECONDS)
        self._check_spared()
        site.supervise()
        if site.ring:
            self._customers.visit(orders=self._random.random() < ORDER_SHARE)
        if self._random.random() < LOOK_SHARE:
            self._operator.look()
        if self._journal.findings:
            raise Found

    def _check_spared(self) -> None:
        copies = {copy.machine.address for copy in self._site.copies}
        for host in self._spared:
            if host.member and (refusal := host.member.state.health.refusal):
                self._journal.report(
                    Rule.MEMBERSHIP, f"{host.name} was spared, and stops: {refusal}"
                )
            elif host.record and any(it.address in copies for it in host.record.members):
                self._journal.report(Rule.MEMBERSHIP, f"a copy has joined the ring of {host.name}")
