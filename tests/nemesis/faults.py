"""The faults. Each is a context manager that takes the ring and the machines that it may disturb:
entering causes the fault, and leaving repairs it.

They stay within what the documentation promises to survive. A disk is only lost while all other
copies exist: a change of members is done before the next one begins.
"""

from __future__ import annotations

import shutil
import signal
from contextlib import ExitStack, contextmanager

from tests.nemesis.machines import dropping, filled

MEMBERS_MIN = 3
NEAR_SECONDS = 4.5
"""Two clocks that are so far off, in opposite directions, are within ``max_clock_drift``."""
FAR_SECONDS = (12.0, 25.0)
"""Beyond ``max_clock_drift``, and within ``tombstone_grace``."""


def _victims(ring, machines):
    """Mostly one machine, sometimes two, seldom all."""
    count = ring.random.choices((1, 2, len(machines)), (7, 2, 1))[0]
    return ring.random.sample(machines, min(count, len(machines)))


def _names(machines):
    return " ".join(machine.name for machine in machines)


@contextmanager
def _down(ring, victims, end):
    offsets = {machine: ring.running[machine].clock_offset for machine in victims}
    for machine in victims:
        end(machine)
    yield
    for machine, offset in offsets.items():
        ring.start(machine, offset)


def kill(ring, machines):
    return _down(ring, _victims(ring, machines), ring.kill)


def restart(ring, machines):
    return _down(ring, [ring.random.choice(machines)], ring.stop)


@contextmanager
def pause(ring, machines):
    processes = [ring.running[machine] for machine in _victims(ring, machines)]
    ring.note(f"pause {_names(processes)}")
    for process in processes:
        process.signal(signal.SIGSTOP)
    yield
    for process in processes:
        process.signal(signal.SIGCONT)


def _sides(ring):
    """Two groups of machines. Sometimes one more machine is in neither, and reaches both."""
    machines = [*ring.members, ring.client]
    ring.random.shuffle(machines)
    if ring.random.random() < 0.3:
        machines.pop()
    border = ring.random.randint(1, len(machines) - 1)
    return machines[:border], machines[border:]


@contextmanager
def cut(ring, machines):
    left, right = _sides(ring)
    ring.note(f"cut {_names(left)} from {_names(right)}")
    with ExitStack() as stack:
        for receivers, senders in ((left, right), (right, left)):
            for receiver in receivers:
                stack.enter_context(dropping(receiver, senders))
        yield


@contextmanager
def one_way_cut(ring, machines):
    """TCP soon stalls in both directions if one is cut. So half of these cuts only hit the
    connections that one side opens."""
    (senders, receivers), partly = _sides(ring), ring.random.random() < 0.5
    what = "connections" if partly else "packets"
    ring.note(f"drop {what} from {_names(senders)} to {_names(receivers)}")
    with ExitStack() as stack:
        for receiver in receivers:
            stack.enter_context(dropping(receiver, senders, only_their_connections=partly))
        yield


@contextmanager
def full_disk(ring, machines):
    machine = ring.random.choice(ring.members)
    ring.note(f"fill the disk of {machine.name}")
    with filled(machine):
        yield


@contextmanager
def near_clocks(ring, machines):
    """Processes restart with clocks that are a few seconds off, and keep them."""
    for machine in ring.random.sample(machines, 2):
        ring.stop(machine)
        ring.start(machine, ring.random.choice((-1, 1)) * ring.random.uniform(2, NEAR_SECONDS))
    yield


@contextmanager
def far_clock(ring, machines):
    """One process has a clock that is far off, for the time of the fault."""
    machine = ring.random.choice(machines)
    ring.stop(machine)
    ring.start(machine, ring.random.choice((-1, 1)) * ring.random.uniform(*FAR_SECONDS))
    yield
    ring.stop(machine)
    ring.start(machine)


@contextmanager
def lost_disk(ring, machines):
    machine = ring.random.choice(ring.members)
    victims = (machine, ring.worker) if machine == ring.host else (machine,)
    for victim in victims:
        ring.kill(victim)
    ring.note(f"empty the disk of {machine.name}")
    shutil.rmtree(machine.data_dir)
    for victim in victims:
        ring.start(victim)
    yield


@contextmanager
def join(ring, machines):
    machine = ring.spare.pop(0)
    ring.members.append(machine)
    ring.start(machine)
    yield


@contextmanager
def leave(ring, machines):
    machine = ring.random.choice([member for member in ring.members if member != ring.host])
    ring.note(f"{machine.name} leaves")
    ring.running[machine].tell(["leave", {}])
    ring.members.remove(machine)
    yield
    ring.wait_for_stage("left", [machine])
    ring.stop(machine)
    shutil.rmtree(machine.data_dir)
    ring.spare.append(machine)


def is_possible(fault, ring):
    if fault is join:
        return bool(ring.spare)
    return fault is not leave or len(ring.members) > MEMBERS_MIN


WITHOUT_NAMESPACES = (restart, kill, pause)
OVERLAPPING = (*WITHOUT_NAMESPACES, cut, one_way_cut, full_disk)
"""The faults that may happen during another one."""
ALL = (*OVERLAPPING, near_clocks, far_clock, lost_disk, join, leave)
