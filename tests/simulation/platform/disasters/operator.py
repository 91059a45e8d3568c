"""An operator who does what errors, logs and status advise, and nothing else.

Rules:
    - Of several alternatives, the operator takes the destructive one, if its condition holds.
    - "Start with an empty directory" deletes the old one, unless the message says to keep it.
    - One command runs at a time. Its refusal is a message too, and must have changed nothing.
"""

from __future__ import annotations

from typing import NamedTuple

from dynamokv.ring.record import RingRecord
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import messages as m
from tests.simulation.campaign.findings import Rule
from tests.simulation.platform.advice import Advice, Remedy
from tests.simulation.platform.disasters.site import Host, Site
from tests.simulation.platform.server import NO_TIMEOUT_MS

COMMANDS = {
    Remedy.REMOVE: m.Management.REMOVE,
    Remedy.RECOVER: m.Management.RECOVER,
    Remedy.DROP: m.Management.DROP_REGION,
}


class Command(NamedTuple):
    host: Host
    member: Process
    ticket: int
    before: RingRecord


class Operator:
    def __init__(self, site: Site) -> None:
        self.command: Command | None = None
        self._site, self._journal = site, site.journal
        self._statuses: dict[Host, str] = {}

    def look(self) -> None:
        """Read the messages of all hosts, and follow them."""
        site = self._site
        self._follow_command()
        for host in site.hosts + site.copies:
            member, status = host.member, site.health(host).reason
            if status and status != self._statuses.get(host):
                self._journal.note(f"{host.name}: status: {status}")
            self._statuses[host] = status
            messages, host.messages = [*host.messages, status], []
            for message in messages:
                for advice in self._journal.advice_in(message):
                    if member and host.member is member:
                        self._follow(host, advice)

    def _follow(self, host: Host, advice: Advice) -> None:
        site = self._site
        group = site.copies if host in site.copies else site.hosts
        fellows = [it for it in group if it.ring == host.ring]
        match advice.remedy:
            case Remedy.MOVE_RING_ASIDE:
                self._save(fellows)
                self._empty(fellows)
            case Remedy.MOVE_ASIDE:
                self._save([host])
                self._empty([host])
            case Remedy.EMPTY:
                self._empty([host])
            case Remedy.EMPTY_RING:
                self._empty(fellows)
            case Remedy.START_OVER if site.ring and all(it.ring != site.ring for it in group):
                self._save([host])
                self._empty([host])
            case remedy if remedy in COMMANDS and not self.command:
                # A host that has not joined takes no command.
                able = [it for it in ([host] if host.ring else group) if it.runs and it.ring]
                if able:
                    self._give_up(able[0], COMMANDS[remedy], advice.region)

    def _save(self, hosts: list[Host]) -> None:
        for host in hosts:
            if host in self._site.hosts:
                self._site.saved += [host.machine.snapshot(), *host.kept]

    def _empty(self, hosts: list[Host]) -> None:
        site = self._site
        site.happened["advice to empty a directory"] += 1
        site.stop(hosts, cleanly=True)
        for host in hosts:
            if host.ring and host in site.hosts:
                site.given_up.add(host.member.state.node_id)
            site.erase(host)
        site.start(hosts)

    def _give_up(self, host: Host, action: m.Management, region: str) -> None:
        """Run a command for a region, or else for the missing members, if they will not return."""
        site, member, record = self._site, host.member, host.record
        if region:
            missing = {it.node_id for it in record.members if it.region == region}
        else:
            missing = record.region_of.keys() - (
                member.state.peers.up - member.state.peers.displaced
            )
        lost = site.given_up
        if host in site.copies:
            lost = missing - {it.member.state.node_id for it in site.copies if it.member}
        if missing and missing <= lost:
            names = [region] if region else sorted(it.hex() for it in missing)
            accept_loss = action is not m.Management.REMOVE
            names = names if accept_loss else names[:1]
            self._journal.note(f"{host.name}: the operator runs {action.name} {region}")
            site.happened[f"advice to {action.name}"] += 1
            request = m.ManageRequest(0, 0, NO_TIMEOUT_MS, action, names, 0, accept_loss)
            self.command = Command(host, member, member.request(request, together=True), record)

    def _follow_command(self) -> None:
        if self.command is None:
            return
        host, member, ticket, before = self.command
        reply = member.replies.pop(ticket, None)
        if reply is not None or not member.alive:
            self.command = None
        if type(reply) is m.Failed:
            self._journal.note(f"{host.name}: the command is refused: {reply.detail}")
            host.messages.append(reply.detail)
            if member.state.ring.topology.recoveries != before.recoveries:
                self._journal.report(Rule.MEMBERSHIP, "a refused command has changed the ring")
