"""Ports for servers that start later, or that restart at the same address.

A port from ``bind(0)`` may be given to a socket of a parallel test before its server has bound it.
These ports lie below those that the kernel hands out, and each test process has its own range.
"""

import itertools
import os
import socket

FIRST, RANGES, RANGE_PORTS = 20_000, 24, 500

_first = FIRST + int(os.environ.get("PYTEST_XDIST_WORKER", "gw0")[2:]) % RANGES * RANGE_PORTS
# Two test runs on one machine begin at different ports.
_turns = itertools.count(os.getpid() * 97)


def _is_free(port):
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True


def free_ports(count):
    candidates = (_first + turn % RANGE_PORTS for turn in itertools.islice(_turns, RANGE_PORTS))
    ports = sorted(itertools.islice(filter(_is_free, candidates), count))
    assert len(ports) == count, f"the ports from {_first} on are taken"
    return ports


def free_addresses(count):
    """Loopback addresses without a listener; the first would found a ring of them."""
    return [f"127.0.0.1:{port}" for port in free_ports(count)]
