"""What an orchestrator does to members: it gives them one name, and addresses that change.

Each process listens at a loopback address of its own, all at the same port.
"""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import dynamokv
from dynamokv.runtime.process import seeds
from tests import waiting
from tests.chaos import named_member, ring
from tests.chaos.ring import Member, assert_no_internal_errors
from tests.support import needs
from tests.support.ports import free_ports

SERVICE = "service.test"


class Orchestrator:
    """Processes behind one name."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.hosts = folder / "hosts.json"
        self.members: list[Member] = []
        self.names: dict[str, list[str]] = {}
        [self.port] = free_ports(1)
        self.publish()

    @property
    def seed(self) -> str:
        return f"{SERVICE}:{self.port}"

    def publish(self, *numbers: int, **names: int) -> None:
        """The service has these addresses now, and each pod of ``names`` has one."""
        self.names = {f"{name}.test": [f"127.0.0.{number}"] for name, number in names.items()}
        self.names[SERVICE] = [f"127.0.0.{number}" for number in numbers]
        text = json.dumps(self.names)
        following = self.hosts.with_suffix(".new")
        following.write_text(text, "utf-8")
        following.replace(self.hosts)

    def start(self, number: int, disk: str = "", **options: Any) -> Member:
        """Start a process at 127.0.0.``number``."""
        given = {"expect_members": 3, **options}
        member = Member(
            self.folder / f"member-{len(self.members)}.log",
            address=f"127.0.0.{number}:{self.port}",
            seeds=[self.seed],
            data_dir=str(self.folder / (disk or f"disk-{number}")),
            **given,
        )
        self.members.append(member)
        return member

    def assert_one_ring(self, *members: Member) -> None:
        """They are the members of one ring, and each reads what another has written."""
        for member in members:
            if not member.node_id:
                member.wait_ready()
        known = {member.node_id for member in members}
        for member in members:
            assert set(member.ask("status")["members"]) == known
        members[0].ask("put", "key", members[0].node_id, consistency="ALL")
        assert members[-1].ask("get", "key", consistency="ONE") == members[0].node_id


@pytest.fixture
def orchestrator(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Orchestrator]:
    monkeypatch.setattr(ring, "MAIN", named_member.main)
    found = Orchestrator(tmp_path)
    monkeypatch.setitem(os.environ, named_member.HOSTS, str(found.hosts))
    with ExitStack() as stack:
        stack.callback(lambda: [member.end() for member in found.members])
        yield found
    for member in found.members:
        assert_no_internal_errors(member.said())


@needs.loopback_addresses
def test_all_start_at_once(orchestrator: Orchestrator) -> None:
    orchestrator.publish(1, 2, 3)
    orchestrator.assert_one_ring(*(orchestrator.start(number) for number in (1, 2, 3)))


@needs.loopback_addresses
@pytest.mark.slow
def test_they_start_one_after_the_other_and_are_listed_later(orchestrator: Orchestrator) -> None:
    members = []
    for number in (2, 3, 1):
        members.append(orchestrator.start(number))
        waiting.pass_time(1.0)
        orchestrator.publish(*range(1, number + 1))
    orchestrator.publish(1, 2, 3)
    orchestrator.assert_one_ring(*members)


@needs.loopback_addresses
@pytest.mark.slow
def test_all_return_at_new_addresses_with_their_disks(orchestrator: Orchestrator) -> None:
    """Some of the new addresses were those of other members."""
    orchestrator.publish(1, 2, 3)
    before = [orchestrator.start(number) for number in (1, 2, 3)]
    orchestrator.assert_one_ring(*before)
    before[0].ask("put", "kept", "yes")
    for member in before:
        member.kill()
    orchestrator.publish(3, 4, 5)
    after = [orchestrator.start(number + 2, f"disk-{number}") for number in (1, 2, 3)]
    orchestrator.assert_one_ring(*after)
    assert [member.node_id for member in after] == [member.node_id for member in before]
    assert after[2].ask("get", "kept") == "yes"


@needs.loopback_addresses
@pytest.mark.slow
def test_one_returns_without_its_disk_at_the_address_that_another_had(
    orchestrator: Orchestrator,
) -> None:
    orchestrator.publish(1, 2, 3)
    first, second, third = (orchestrator.start(number) for number in (1, 2, 3))
    orchestrator.assert_one_ring(first, second, third)
    first.ask("put", "kept", "yes", consistency="ALL")
    first.kill()
    second.kill()
    orchestrator.publish(1, 3, 4)
    wiped, moved = orchestrator.start(1, "empty"), orchestrator.start(4, "disk-1")
    assert moved.wait_ready().node_id == first.node_id
    wiped.wait_ready()
    with dynamokv.connect([third.address]) as client:
        client.remove(second.node_id)
    orchestrator.assert_one_ring(wiped, third, moved)
    assert wiped.ask("get", "kept", consistency="ONE") == "yes"


@needs.loopback_addresses
@pytest.mark.slow
def test_members_have_names_of_their_own_behind_the_name_of_the_service(
    orchestrator: Orchestrator,
) -> None:
    """As in a StatefulSet. Each finds itself among the addresses of the service."""
    port = orchestrator.port

    def start_all(*numbers: int) -> list[Member]:
        pods = dict(zip(("pod-0", "pod-1", "pod-2"), numbers, strict=True))
        orchestrator.publish(*numbers, **pods)
        return [
            orchestrator.start(number, pod, advertise=f"{pod}.test:{port}")
            for pod, number in pods.items()
        ]

    before = start_all(3, 1, 2)
    orchestrator.assert_one_ring(*before)
    for member in before:
        member.kill()
    after = start_all(2, 3, 4)
    orchestrator.assert_one_ring(*after)
    assert [member.node_id for member in after] == [member.node_id for member in before]


@needs.loopback_addresses
@pytest.mark.slow
def test_a_client_reaches_a_member_through_the_name(
    orchestrator: Orchestrator, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also after all members have moved, when it has already slowed down its look-ups."""
    orchestrator.publish(2, 3, 4)
    members = [orchestrator.start(number) for number in (2, 3, 4)]
    orchestrator.assert_one_ring(*members)
    orchestrator.publish(1, 2, 3, 4)
    monkeypatch.setattr(socket, "getaddrinfo", named_member.look_up)
    with dynamokv.connect([orchestrator.seed]) as client:
        assert client.get("key") == members[0].node_id
        waiting.pass_time(1.5 * seeds.SEEKING_SECONDS)
        for member in members:
            member.kill()
        orchestrator.publish(5, 6, 7)
        after = [orchestrator.start(number + 3, f"disk-{number}") for number in (2, 3, 4)]
        orchestrator.assert_one_ring(*after)
        waiting.until(served(client), "the client finds the ring at its new addresses")


def served(client: dynamokv.Client) -> Callable[[], bool]:
    """Whether a call of the client succeeds."""

    def answers() -> bool:
        try:
            return client.get("key", timeout=1.0) is not None
        except dynamokv.QuorumError:
            return False

    return answers
