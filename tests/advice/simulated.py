"""What an operator does to a ring in virtual time."""

from __future__ import annotations

from contextlib import nullcontext
from unittest.mock import patch

from dynamokv.cli import main
from dynamokv.protocol.base import effects as e

ITEMS = {f"key {number}": number for number in range(24)}


def fill(ring):
    assert not ring[0].batch_put(ITEMS, consistency="ALL").errors


def assert_serves(node):
    """It has all that ``fill`` wrote, and takes writes."""
    assert {key: node.get(key) for key in ITEMS} == ITEMS
    node.put("after", "the cure")


def crash(ring, *nodes):
    """Crash these members, until the others no longer expect them back."""
    for node in nodes:
        ring.crash(node)
    ring.advance(15)


def restart(ring, *nodes, **settings):
    """Restart these members, or else all, one by one with other settings."""
    for node in nodes or ring.nodes:
        node.session.machine.settings.update(settings)
        ring.restart(node)


def run(ring, words):
    """The exit status of a command. Its client is given the members that the command names."""

    def connect(addresses, **settings):
        return nullcontext(ring.client([it for it in ring if it.address in addresses]))

    with patch("dynamokv.connect", connect), patch("dynamokv.cli.members.WATCH_SECONDS", 0):
        return main(words)


def listen(cluster):
    """A list that gets all later log lines and refusals of the members."""
    heard = []
    kinds = e.Report, e.JoinFailed
    cluster.watchers.append(
        lambda _, __, effects: heard.extend(it.text for it in effects if type(it) in kinds)
    )
    return heard


def line_with(lines, part):
    found = [it for it in lines if part in it]
    assert found, f"{part!r} is not in {lines}"
    return found[0]
