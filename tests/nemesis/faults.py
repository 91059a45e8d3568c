"""The faults. Each is a context manager that takes the ring and the machines that it may disturb:
entering causes the fault, and leaving repairs it.

They stay within what the documentation promises to survive. A disk is only lost while all other
copies exist: a change of members is done before the next one begins, and only one member
is damaged at a time.

A third of the faults overlap. Throughout, event loops are blocked for up to 20 ms, and clock rates
differ by up to 10 %.
"""

from __future__ import annotations

import shutil
import signal
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import compress

from dynamokv.storage.lsm.file_names import FileType
from tests.nemesis import damage
from tests.nemesis.durations import Period
from tests.nemesis.machines import dropping, filled
from tests.nemesis.slow_disk import slowed
from tests.waiting import pass_time

MEMBERS_MIN = N = 3
NEAR_SECONDS = 4.5
"""Two clocks that are so far off, in opposite directions, are within ``max_clock_drift``."""
FAR_SECONDS = (12.0, 25.0)
"""Beyond ``max_clock_drift``, and within ``tombstone_grace``."""
BEHIND_SECONDS = (2.0, 5.0)
"""How long a member misses writes before another one is damaged."""
IN_TOUCH_SECONDS = 4.0
"""After a copy of a directory, so that the peers know a later state of its member."""
START_SECONDS = 3.0
"""For a process to start. It is not waited for, because it may need the member that is away."""
LEASES_SECONDS = 3.0
"""For a member that is back to hold read leases again."""
ABSENCE_SECONDS = (15.0, 25.0)
"""Long enough for the other owners to hold leases without the absent one, and to lend."""
FREEZE_SECONDS = (0.1, 1.0)
"""Around the term of a loan, so that a borrower wakes just before or after its end."""
REGION_CUT_SECONDS = (0.0, 15.0)
"""Beyond the time of other faults, so that both sides collect writes, and leases and locks end."""
NOTICE_SECONDS = 5.0
"""For the ring to go on without a hanging disk."""
SLOW_WRITE_SECONDS = (0.02, 0.3, 2.5)
"""The longest one counts as a stall."""
SLOW_READ_SECONDS = 0.005
STOP_SECONDS = 0.2
"""For SIGSTOP to reach all threads."""


def kind_of(fault):
    """Its name in the summary."""
    return fault.__name__.replace("_", " ")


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
def _paused(ring, victims):
    processes = [ring.running[machine] for machine in victims]
    ring.note(f"pause {_names(processes)}")
    for process in processes:
        process.signal(signal.SIGSTOP)
    began = ring.now()
    yield
    for process in processes:
        process.signal(signal.SIGCONT)
        ring.pauses.append(Period(began, ring.now(), process.name))


def pause(ring, machines):
    return _paused(ring, _victims(ring, machines))


@contextmanager
def lone_worker(ring, machines):
    """The two processes that share a member are killed or paused in turn. One of them runs the
    member at that time, and the other one goes on reading its table."""
    away = ring.random.choice((partial(_down, end=ring.kill), _paused, _paused))
    with away(ring, [ring.host]):
        pass_time(ring.random.uniform(*BEHIND_SECONDS))
    ring.wait_for_stage("working", [ring.host])
    pass_time(LEASES_SECONDS)
    with away(ring, [ring.worker]):
        yield


def _borrower(ring, machines):
    """A client or a member that has borrowed keys, or else any client."""
    borrowers = [*compress(machines, ring.reported("borrows", machines))]
    clients = [one for one in ring.clients if one in borrowers]
    choices = ring.random.choice((clients, borrowers)) or ring.clients
    # Always one draw, so that the seed fixes the later faults.
    return choices[int(ring.random.random() * len(choices))]


def killed_borrower(ring, machines):
    return _down(ring, [_borrower(ring, machines)], ring.kill)


@contextmanager
def frozen_borrower(ring, machines):
    with _paused(ring, [_borrower(ring, machines)]):
        pass_time(ring.random.uniform(*FREEZE_SECONDS))
    yield


def _sides(ring):
    """Two groups of machines. Sometimes one more machine is in neither, and reaches both."""
    machines = [*ring.members, ring.client]
    ring.random.shuffle(machines)
    if ring.random.random() < 0.3:
        machines.pop()
    border = ring.random.randint(1, len(machines) - 1)
    return machines[:border], machines[border:]


@contextmanager
def _cut(ring, left, right):
    ring.note(f"cut {_names(left)} from {_names(right)}")
    with ExitStack() as stack:
        for receivers, senders in ((left, right), (right, left)):
            for receiver in receivers:
                stack.enter_context(dropping(receiver, senders))
        yield


def cut(ring, machines):
    return _cut(ring, *_sides(ring))


def one_way_cut(ring, machines):
    return _cut_one_way(ring, *_sides(ring))


@contextmanager
def _cut_one_way(ring, senders, receivers):
    """TCP soon stalls in both directions if one is cut. So half of these cuts only hit the
    connections that one side opens."""
    partly = ring.random.random() < 0.5
    what = "connections" if partly else "packets"
    ring.note(f"drop {what} from {_names(senders)} to {_names(receivers)}")
    with ExitStack() as stack:
        for receiver in receivers:
            stack.enter_context(dropping(receiver, senders, only_their_connections=partly))
        yield


def _regions_apart(ring):
    """The machines of some regions, and those of others. Of three regions, one sometimes is in
    neither group, and reaches both."""
    first, *others = ring.random.sample(ring.regions, len(ring.regions))
    if ring.random.random() < 0.3:
        del others[1:]
    machines = [*ring.members, *ring.spare, ring.client]
    sides = [[one for one in machines if one.region in names] for names in ([first], others)]
    return ring.random.sample(sides, 2)


@contextmanager
def region_cut(ring, machines):
    with _cut(ring, *_regions_apart(ring)):
        pass_time(ring.random.uniform(*REGION_CUT_SECONDS))
        yield


@contextmanager
def one_way_region_cut(ring, machines):
    with _cut_one_way(ring, *_regions_apart(ring)):
        pass_time(ring.random.uniform(*REGION_CUT_SECONDS))
        yield


@contextmanager
def full_disk(ring, machines):
    machine = ring.random.choice(ring.members)
    ring.note(f"fill the disk of {machine.name}")
    with filled(machine):
        yield


@contextmanager
def _slowed(ring, victims, *seconds):
    """Afterwards, the members have to return by themselves."""
    how = f"take {seconds} s to write and read" if seconds else "hang"
    ring.note(f"the disks of {_names(victims)} {how}")
    with ExitStack() as stack:
        for victim in victims:
            stack.enter_context(slowed(victim.disk, *seconds))
        pass_time(NOTICE_SECONDS)
        yield
    ring.wait_until_ready()


def hanging_disk(ring, machines):
    return _slowed(ring, [ring.random.choice(ring.members)])


def hanging_disks(ring, machines):
    count = ring.random.randint(2, len(ring.members))
    return _slowed(ring, ring.random.sample(ring.members, count))


def slow_disks(ring, machines):
    victims = ring.random.choice((_victims(ring, ring.members), ring.members))
    return _slowed(ring, victims, ring.random.choice(SLOW_WRITE_SECONDS), SLOW_READ_SECONDS)


def _set_clock(ring, machine, offset):
    """A member and its worker have one clock."""
    processes = ring.sharing(ring.host if machine == ring.worker else machine)
    for process in processes:
        ring.stop(process)
    for process in processes:
        ring.start(process, offset)


@contextmanager
def near_clocks(ring, machines):
    """Processes restart with clocks that are a few seconds off, and keep them."""
    for machine in ring.random.sample(machines, 2):
        _set_clock(
            ring, machine, ring.random.choice((-1, 1)) * ring.random.uniform(2, NEAR_SECONDS)
        )
    yield


@contextmanager
def far_clock(ring, machines):
    """One machine has a clock that is far off, for the time of the fault."""
    machine = ring.random.choice(machines)
    _set_clock(ring, machine, ring.random.choice((-1, 1)) * ring.random.uniform(*FAR_SECONDS))
    yield
    _set_clock(ring, machine, 0.0)


@contextmanager
def lost_disk(ring, machines):
    machine = ring.random.choice(ring.members)
    victims = ring.sharing(machine)
    for victim in victims:
        ring.kill(victim)
    ring.note(f"empty the disk of {machine.name}")
    shutil.rmtree(machine.data_dir)
    for victim in victims:
        ring.start(victim)
    yield


def _ended(ring, member):
    return _down(ring, ring.sharing(member), ring.random.choice((ring.stop, ring.kill)))


def _away(ring, member):
    if ring.random.random() < 0.5:
        return _ended(ring, member)
    return _cut(ring, [member], [one for one in (*ring.members, ring.client) if one != member])


@contextmanager
def long_absence(ring, machines):
    """An owner is stopped, killed or cut off, and returns to holders that go without it."""
    ring.set_lull(True)
    with _away(ring, ring.random.choice(ring.members)):
        with ring.counting_reads("with an owner away"):
            pass_time(ring.random.uniform(*ABSENCE_SECONDS))
        yield


@contextmanager
def _damaged(ring, victim, harm):
    """The victim loses writes that a second member has missed. These two are then a majority for
    a while, because the third one, which has the writes, is away."""
    behind, sound = ring.random.sample(ring.neighbours(victim), 2)
    ring.wait_until_ready()
    with ExitStack() as late:
        with ExitStack() as early:
            early.enter_context(_away(ring, behind))
            pass_time(ring.random.uniform(*BEHIND_SECONDS))
            early.enter_context(_ended(ring, victim))
            late.enter_context(_away(ring, sound))
            ring.note(f"{victim.name}: {harm(victim.data_dir, ring.random)}")
        ring.note(f"{victim.name} and {behind.name} are back")
        pass_time(START_SECONDS)
        yield
    ring.wait_until_ready()


def damaged_log(ring, machines):
    return _damaged(ring, ring.random.choice(ring.members), damage.flip_log_bits)


def shortened_log(ring, machines):
    return _damaged(ring, ring.random.choice(ring.members), damage.shorten_log)


def lost_log(ring, machines):
    return _damaged(ring, ring.random.choice(ring.members), damage.delete_log)


def damaged_table(ring, machines):
    victim = ring.random.choice(ring.members)
    if not damage.files(victim.data_dir, FileType.TABLE):
        with _down(ring, ring.sharing(victim), ring.stop):
            ring.note(f"{victim.name} restarts, which writes its first table")
    return _damaged(ring, victim, damage.flip_table_bit)


def older_copy(ring, machines):
    victim = ring.random.choice(ring.members)
    copy = victim.disk / "copy"
    with ring.random.choice((_ended(ring, victim), _paused(ring, ring.sharing(victim)))):
        pass_time(STOP_SECONDS)
        ring.note(f"copy the directory of {victim.name}")
        damage.copy_files(victim.data_dir, copy)
    ring.wait_until_ready()
    pass_time(IN_TOUCH_SECONDS)
    return _damaged(ring, victim, partial(damage.put_back, copy))


@contextmanager
def join(ring, machines):
    machine = ring.spare.pop(0)
    ring.members.append(machine)
    ring.start(machine)
    yield


def _dispensable(ring):
    """The members without which their region still has enough."""
    others = (member for member in ring.members if member != ring.host)
    return [member for member in others if len(ring.neighbours(member)) >= MEMBERS_MIN]


@contextmanager
def leave(ring, machines):
    machine = ring.random.choice(_dispensable(ring))
    ring.note(f"{machine.name} leaves")
    ring.running[machine].tell(["leave", {}])
    ring.members.remove(machine)
    yield
    ring.wait_for_stage("left", [machine])
    ring.stop(machine)
    shutil.rmtree(machine.data_dir)
    ring.spare.append(machine)


@contextmanager
def more_copies(ring, machines):
    """``n`` is raised, perhaps beyond the number of members. The repair lowers it again, also if
    the raise has not ended."""
    _change_n(ring, ring.random.randint(N + 1, len(ring.members) + 1))
    yield
    ring.wait_for_stage("working", [ring.client])
    said = _change_n(ring, N)
    ring.wait(lambda: said.get("n") == N, f"each partition has {N} owners again")


def _change_n(ring, n):
    ring.note(f"change n to {n}")
    client = ring.running[ring.client]
    client.said.pop("n", None)
    client.tell(["change n", {"n": n}])
    return client.said


def is_possible(fault, ring):
    if fault is more_copies:
        return len(ring.regions) <= 1  # three regions have the most copies already
    if fault is join:
        return bool(ring.spare)
    return fault is not leave or bool(_dispensable(ring))


WITHOUT_NAMESPACES = (restart, kill, pause)
OF_REGIONS = (region_cut, one_way_region_cut)
OF_MACHINES = (*WITHOUT_NAMESPACES, cut, one_way_cut, full_disk)
OVERLAPPING = (*OF_MACHINES, *OF_REGIONS)
"""The faults that may happen during another one."""
DAMAGING = (damaged_log, shortened_log, lost_log, damaged_table, older_copy)
OF_READERS = (lone_worker, long_absence, frozen_borrower, killed_borrower)
STALLING = (hanging_disk, hanging_disks, slow_disks)
OF_DISKS = (lost_disk, *DAMAGING, *STALLING)
ALL = (*OF_MACHINES, *OF_READERS, *OF_DISKS, near_clocks, far_clock, join, leave, more_copies)
"""Of a ring without regions."""
BETWEEN_REGIONS = (
    *OF_REGIONS * 4,
    *(fault for fault in ALL if fault not in (*OF_READERS, more_copies)),
)
"""A third are cuts between regions."""
