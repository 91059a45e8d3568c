"""Who may connect to whom: by a shared secret, by authorized keys, and during random rotations.

Rotations use the real keyring. Connections are modelled on libzmq: a connection lasts until one of
its processes stops, or finds its own keys invalid.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from itertools import pairwise

import pytest

from dynamokv.security.keyring import (
    ConnectionKeys,
    KeyPair,
    Keyring,
    KeyRole,
    read_authorized,
    shown,
)
from dynamokv.security.secret import Secret

OLD, NEW, OTHER = (Secret(bytes([number]) * 32) for number in range(3))


def public(secret: Secret) -> bytes:
    return KeyPair(secret).public


def test_whoever_has_the_secret_is_a_member() -> None:
    ring = Keyring([OLD])
    assert ring.roles == {public(OLD).decode(): KeyRole.MEMBER}
    assert [keys.server for keys in ring.keys_to_try] == [ring.own.public]


def test_during_a_rotation_the_first_secret_is_served_and_both_are_admitted() -> None:
    ring = Keyring([NEW, OLD])
    assert ring.own.public == public(NEW)
    assert set(ring.roles) == {public(NEW).decode(), public(OLD).decode()}
    assert [(keys.server, keys.own.public) for keys in ring.keys_to_try] == [
        (public(NEW), public(NEW)),
        (public(OLD), public(OLD)),
    ]
    ring.adopt([KeyPair(OLD)], None)
    assert ring.own.public == public(NEW)
    assert ring.serves_revoked_key


def test_a_list_tells_members_from_clients() -> None:
    text = f"""\ufeff
    # the ring
    member {shown(public(OLD))} the first
    MEMBER {shown(public(NEW)).upper()}   # the second
    client {shown(public(OTHER))} the shop
    """.lstrip("\ufeff")
    authorized = read_authorized(text)
    assert authorized == {
        public(OLD): KeyRole.MEMBER,
        public(NEW): KeyRole.MEMBER,
        public(OTHER): KeyRole.CLIENT,
    }
    ring = Keyring([OTHER], authorized)
    assert [keys.server for keys in ring.keys_to_try] == [public(OLD), public(NEW)]
    assert {keys.own.public for keys in ring.keys_to_try} == {public(OTHER)}
    assert ring.serves_revoked_key, "a client's key is none to serve with"


@pytest.mark.parametrize(
    ("text", "says"),
    [
        ("", "names no member"),
        (f"client {shown(public(OLD))}", "names no member"),
        (f"\nadmin {shown(public(OLD))}", "line 2 begins with neither"),
        ("member", "line 1 has no public key"),
        (f"member {OLD.reveal()}", "line 1 has no public key"),
        (f"member {shown(public(OLD))[:-1]}x", "line 1: the public key has a typing error"),
    ],
)
def test_a_damaged_list_is_refused_by_line(text: str, says: str) -> None:
    with pytest.raises(ValueError, match=says) as caught:
        read_authorized(text)
    assert OLD.reveal() not in str(caught.value)


def test_any_text_is_a_list_or_refused() -> None:
    good = f"member {shown(public(OLD))} a\nclient {shown(public(NEW))}\n"
    outcomes = set()
    for seed in range(3_000):
        chance = random.Random(seed)
        text = list(good)
        for _ in range(chance.randrange(1, 4)):
            at = chance.randrange(len(text))
            text[at : at + chance.randrange(3)] = chance.choice(
                ["", "\n", "#", " ", "x", "\0", "é"]
            )
        try:
            found = read_authorized("".join(text))
        except ValueError:
            outcomes.add("refused")
        else:
            outcomes.add("read")
            assert set(found) <= {public(OLD), public(NEW)}
    assert outcomes == {"refused", "read"}


SECRETS = [Secret(bytes([number]) * 32) for number in range(12)]
PAIRS = {secret: KeyPair(secret) for secret in SECRETS}
HISTORIES = 1500
STEPS = 40


@dataclass(eq=False)
class Process:
    """A member. ``links``: by peer, the keys of its connection there, and the key that the peer's
    handler has admitted."""

    file: list[Secret]
    keyring: Keyring = field(init=False)
    handles: bool = True
    links: dict[Process, tuple[ConnectionKeys, str]] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.keyring = Keyring(self.file)

    def start(self, ring: list[Process]) -> None:
        """Start again, with what is in its file."""
        self.keyring, self.handles = Keyring(self.file), True
        self.links.clear()
        for other in ring:
            other.links.pop(self, None)

    def read(self) -> None:
        """Read its file, as a running process does."""
        self.keyring.adopt([PAIRS[secret] for secret in self.file], None)
        self.links = {
            to: link for to, link in self.links.items() if link[0] in self.keyring.keys_to_try
        }

    def connect(self, other: Process) -> None:
        """Try all keys at a peer."""
        for keys in self.keyring.keys_to_try:
            user = keys.own.public.decode()
            is_peer = keys.server == other.keyring.own.public
            if is_peer and other.handles and user in other.keyring.roles:
                self.links[other] = keys, user
                return

    def is_heard_by(self, other: Process) -> bool:
        """Whether a frame to this peer arrives, over the connection that there is."""
        if other not in self.links:
            self.connect(other)
        return other in self.links and self.links[other][1] in other.keyring.roles


@pytest.mark.slow
def test_a_process_without_a_valid_secret_is_never_heard() -> None:
    heard = 0
    for seed in range(HISTORIES):
        chance = random.Random(seed)
        ring = [Process([SECRETS[0]]) for _ in range(3)]
        former = Process([SECRETS[0]])
        ring.append(former)
        for _ in range(STEPS):
            one = chance.choice(ring)
            match chance.randrange(6):
                case 0:
                    one.start(ring)
                case 1 if one is not former:
                    one.file = chance.sample(SECRETS, chance.choice([1, 1, 2]))
                    one.read()
                case 2:
                    one.handles = False
                case _:
                    other = chance.choice([it for it in ring if it is not one])
                    arrives = one.is_heard_by(other)
                    heard += arrives
                    shared = set(one.keyring.roles) & set(other.keyring.roles)
                    assert shared or not arrives, seed
    assert heard > HISTORIES


@pytest.mark.slow
def test_the_steps_of_the_manual_never_part_the_ring() -> None:
    """Whatever the order in which the members notice each step."""
    for seed in range(HISTORIES // 5):
        chance = random.Random(seed)
        ring = [Process([SECRETS[0]]) for _ in range(4)]
        for old, new in pairwise(SECRETS[:4]):
            for file, restarts in (([old, new], False), ([new, old], True), ([new], False)):
                for one in chance.sample(ring, len(ring)):
                    one.file = file
                    if restarts:
                        one.start(ring)
                    else:
                        one.read()
                    for sender in ring:
                        for other in ring:
                            assert sender is other or sender.is_heard_by(other), (seed, file)
