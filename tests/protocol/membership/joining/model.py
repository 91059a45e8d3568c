"""An exhaustive model of one site, whose hosts decide by the product's table (``verdicts.py``).

    python -m tests.protocol.membership.joining.model [EVENTS]

Up to four hosts live through every sequence of EVENTS *events*: a host boots with an empty, its
own, an outdated or a cloned directory, or for another site; it stops, is cut off, leaves, is
removed or recovered away; an hour passes. In between, any *reactions* happen in any order: two
hosts meet, a host stops waiting for its seeds, a cut heals. A ring with users writes at once. No
meeting has to happen, which stands for DNS that shows any subset of the hosts, or fails.

- **Regions.** Odd and even hosts may form two regions, each of which serves with its own majority.
- **Round trips.** There is no clock, so a seed may be slower than any wait. Introductions between
  regions also cross on the way, so that both hosts act on facts that are a round trip old.
- **Drills.** A clone may boot with seeds that name only other clones, or with none. The product's
  ``remembered.py`` says which addresses it uses, and none may be the site's.
- **An operator** does what the product's message says to a host that is stopped or out.

A host's number is its address. A change of the record is one step of a majority, which
``agreeing/`` has to provide. A process knows what its fellows hold, which ``meetings.py`` does.
"""

from __future__ import annotations

import sys
from collections import deque
from functools import cache
from itertools import combinations, permutations
from types import SimpleNamespace
from typing import NamedTuple

from dynamokv.protocol.membership.joining import meetings, verdicts
from dynamokv.protocol.membership.joining.remembered import RememberedAddresses
from dynamokv.protocol.membership.joining.verdicts import FOLLOW, LEARN, STOP, TELL
from dynamokv.protocol.membership.replies import AS_NEW
from dynamokv.records.keys import UNCONFIRMED_ROW
from dynamokv.ring.record import RECOVERY_STEP, MemberState
from dynamokv.ring.ring_id import new_ring_id
from dynamokv.wire.messages.introductions import Reach, Stake, newcomer

HOSTS = range(4)
LAYOUTS = (1, 1), (2, 1), (3, 1), (2, 2), (3, 2)
"""The numbers of hosts and of regions with which a site begins."""
OFF, STARTING, WAITING, SERVING, OUT = "off", "starting", "waiting", "serving", "out"
"""``WAITING``: it has set its store aside, and founds no ring. ``OUT``: it is removed."""
SITE, DRILL, NONE = "the site's seeds", "the seeds of a drill", "no seeds"
USERS = frozenset({("users", None)})
"""Among the writes of a store, it marks a ring that gets requests."""


class Store(NamedTuple):
    """A directory. ``ring`` is the time of its founding, ``members`` has ids and addresses."""

    ring: int
    member: tuple
    epoch: int
    members: frozenset
    writes: frozenset = frozenset()
    used: int = 0
    unconfirmed: bytes | None = None

    @property
    def record(self):
        return self.ring, self.epoch, self.members


class Host(NamedTuple):
    """``copied``: in this run, its directory is a copy. ``stopped_by``: the stronger rival."""

    phase: str = OFF
    store: Store | None = None
    site: str = "shop"
    started: int = 0
    is_home: bool = True
    copied: bool = False
    is_cut: bool = False
    stopped_by: int | None = None
    joined_at: int = 0
    seeds: str = SITE


class World(NamedTuple):
    """``now`` counts events. ``kept``: the writes in stores that were set aside for good."""

    hosts: tuple
    image: Store
    rejoins: bool
    acknowledged: frozenset
    kept: frozenset = frozenset()
    now: int = 1
    hour_at: int = 0
    regions: int = 1

    def but(self, at, **changes):
        hosts = list(self.hosts)
        hosts[at] = hosts[at]._replace(**changes)
        return self._replace(hosts=tuple(hosts))

    def stores(self, at, **changes):
        return self.but(at, store=self.hosts[at].store._replace(**changes))

    def held(self):
        return self.kept.union(*(host.store.writes for host in self.hosts if host.store))


class Broken(AssertionError):
    """A promise does not hold."""


def site(size, *, rejoins, regions=1):
    """A ring that has served for long, and a disk image from when it was one host."""
    members = frozenset(((at,), at) for at in range(size))
    stores = [Store(0, (at,), size, members, USERS) for at in range(size)]
    hosts = [Host(SERVING, store) for store in stores] + [Host()] * (len(HOSTS) - size)
    image = Store(0, (0,), 1, frozenset({((0,), 0)}), USERS)
    return written(World(tuple(hosts), image, rejoins, frozenset(), regions=regions))


# --- what hosts see -------------------------------------------------------------------------------


def can_meet(world, at, other):
    """Hosts with different seeds do not, which ``check_drill`` verifies."""
    is_led_to = world.hosts[at].seeds == world.hosts[other].seeds != NONE
    return is_led_to and can_reach(world, at, other)


def can_reach(world, at, other):
    pair = world.hosts[at], world.hosts[other]
    return all(host.phase not in (OFF, OUT) and not host.is_cut for host in pair)


@cache
def fellows(world, at):
    """This host, and those that it reaches at the addresses in its record, with that record."""
    mine = world.hosts[at].store
    others = (
        other
        for other, host in enumerate(world.hosts)
        if other != at and can_meet(world, at, other) and host.store and mine
        if host.store.record == mine.record and host.store.member != mine.member
        if (host.store.member, other) in mine.members
    )
    return at, *others


def has_majority(world, at):
    return 2 * len(fellows(world, at)) > len(world.hosts[at].store.members)


@cache
def can_serve(world, at):
    """Whether its fellows are most members of the ring, or of a region."""
    members = [address % world.regions for _, address in world.hosts[at].store.members]
    present = [address % world.regions for address in fellows(world, at)]
    has_region = any(2 * present.count(region) > members.count(region) for region in members)
    return has_region or has_majority(world, at)


def can_decide(world, at):
    return is_ready(world, at) and has_majority(world, at)


def as_record(members):
    entries = [
        SimpleNamespace(node_id=member, address=str(at), state=MemberState.UP)
        for member, at in members
    ]
    return SimpleNamespace(members=entries)


def remembered(world, at):
    """What the product makes of the directory of a host in a drill."""
    host = world.hosts[at]
    seeds = [str(it) for it in HOSTS if world.hosts[it].seeds == host.seeds == DRILL]
    state = SimpleNamespace(
        node_id=host.store.member,
        settings=SimpleNamespace(address=str(at), moves_without_seeds=False),
        seeds={"name": seeds},
        reader=SimpleNamespace(newest={UNCONFIRMED_ROW: host.store.unconfirmed}.get),
        ring=SimpleNamespace(topology=as_record(host.store.members)),
    )
    addresses = RememberedAddresses(state)
    addresses.load(state.ring.topology, ())
    return addresses


def is_ready(world, at):
    host = world.hosts[at]
    return host.phase == SERVING and host.stopped_by is None and can_serve(world, at)


def introduction(world, at):
    host, store = world.hosts[at], world.hosts[at].store
    empty = newcomer(host.site, 8, 3, repr(store.member if store else at).encode(), str(at), at)
    if store is None:
        return empty
    reach = Reach.MAJORITY if can_serve(world, at) else Reach.MINORITY
    is_written = any(world.hosts[it].store.writes for it in fellows(world, at))
    return empty._replace(
        ring=new_ring_id(bytes(6), store.ring, is_guess=True),
        epoch=store.epoch,
        lineage=tuple(sorted(store.members)),
        size=len(store.members),
        is_provisional=store.ring > 10 * world.hour_at + 9,
        reach=Reach.SERVING if is_ready(world, at) else reach,
        stake=Stake.WRITES if is_written else Stake.NOTHING,
        rejoins=world.rejoins,
        is_home=host.is_home,
        used_ms=store.used,
        started_ms=host.started,
    )


# --- reactions ------------------------------------------------------------------------------------


def adopted(world, at, epoch, members):
    if world.hosts[at].seeds != SITE:
        addresses = remembered(world, at)
        addresses.before_adopting(as_record(members))
        world = world.stores(at, unconfirmed=dict(addresses.rows()).get(UNCONFIRMED_ROW))
    return world.stores(at, epoch=epoch, members=members)


def decided(world, group, members, step=1):
    """These hosts agree on the next record, and have each other's writes."""
    stores = [world.hosts[at].store for at in group]
    writes = frozenset().union(*(store.writes for store in stores))
    for at in group:
        world = adopted(world, at, stores[0].epoch + step, members).stores(at, writes=writes)
    return world


def set_aside(world, at):
    """The store is kept. Only that of a host which leaves is deleted (``changes``)."""
    kept = world.kept | world.hosts[at].store.writes
    return world._replace(kept=kept).but(at, phase=WAITING, store=None, stopped_by=None)


def learn(world, at, newer):
    """``Lifecycle.adopt``."""
    mine = world.hosts[at].store
    is_named = any(member == mine.member for member, _ in newer.members)
    is_known = mine.members <= newer.members or (mine.member, at) in newer.members
    if is_named and (len(mine.members) > 1 or is_known):
        world = adopted(world, at, newer.epoch, newer.members)
        return world if (mine.member, at) in newer.members else world.but(at, phase=STARTING)
    if not world.rejoins:
        return world.but(at, phase=OUT)
    return set_aside(world, at)


def join(world, at, other):
    """Once between two events. Otherwise a host could wander between two rings for ever."""
    ring = world.hosts[other].store
    if not can_decide(world, other) or world.hosts[at].joined_at == world.now:
        return world
    member, group = (at, world.now, ring.ring, ring.epoch), fellows(world, other)
    members = frozenset({(member, at), *(it for it in ring.members if it[1] != at)})
    world = world.but(at, phase=SERVING, store=ring._replace(member=member), is_home=True)
    return decided(world.but(at, copied=False, joined_at=world.now), (*group, at), members)


@cache
def meet(world, at, other):
    """One host acts on the introduction of another."""
    verdict = verdicts.meet(introduction(world, at), introduction(world, other))
    mine, theirs = world.hosts[at], world.hosts[other]
    after = world.but(at, stopped_by=None) if mine.stopped_by == other else world
    if verdict is STOP:
        after = after.but(at, stopped_by=other)
    elif verdict is FOLLOW and mine.store:
        after = set_aside(after, at)
    elif verdict is FOLLOW:
        after = join(after, at, other)
    elif verdict is LEARN:
        after = learn(after, at, theirs.store)
    elif verdict is TELL and theirs.store and mine.store.ring == theirs.store.ring:
        is_older = (
            mine.store.member != theirs.store.member and mine.store.epoch > theirs.store.epoch
        )
        after = learn(after, other, mine.store) if is_older else after
    check_meeting(world, after, at, other)
    return after


def cross(world, at, other):
    """Two rivals act at once, each on what the other was before."""
    mine, theirs = meet(world, at, other), meet(world, other, at)
    after = mine.but(other, **theirs.hosts[other]._asdict())._replace(kept=mine.kept | theirs.kept)
    if not (after.hosts[at].store or after.hosts[other].store):
        raise Broken(f"{at} and {other} have both given way")
    return after


def serve(world, at):
    """A host stops waiting for its seeds: it founds a ring, or records its address."""
    host, store = world.hosts[at], world.hosts[at].store
    if host.phase != STARTING or host.stopped_by is not None:
        return world
    if store is None:
        member, founded = (at, world.now), 10 * world.now + at
        store = Store(founded, member, 1, frozenset({(member, at)}))
        return world.but(at, phase=SERVING, store=store)
    (old,) = (address for member, address in store.members if member == store.member)
    if old == at:
        return world.but(at, phase=SERVING)
    there, group = world.hosts[old], fellows(world, at)
    is_there = can_meet(world, at, old) and there.store and there.store.member == store.member
    if not has_majority(world, at) or (len(group) > 1 and is_there):
        return world  # the leader refuses it
    members = store.members - {(store.member, old)} | {(store.member, at)}
    return decided(world.but(at, phase=SERVING), group, members)


@cache
def written(world):
    """Each ring that is ready and has users takes a write. States that have the same future are
    then made equal: a write is named by its holders, and counts only if no other has fewer."""
    stores = {at: host.store for at, host in enumerate(world.hosts) if host.store}
    holders = {
        frozenset(at for at, store in stores.items() if write in store.writes)
        for write in world.acknowledged - world.kept
    }
    holders |= {frozenset(fellows(world, at)) for at in stores if _takes_writes(world, at)}
    writes = frozenset(it for it in holders if not any(other < it for other in holders))
    for at, store in stores.items():
        world = world.stores(at, writes=store.writes & USERS | {it for it in writes if at in it})
        # A starting host that a rival has stopped can do less than one that has not met it.
        world = world.but(at, stopped_by=None) if world.hosts[at].phase == STARTING else world
    return world._replace(acknowledged=writes, kept=frozenset())


def _takes_writes(world, at):
    return is_ready(world, at) and world.hosts[at].store.writes


def reactions(world):
    for at, host in enumerate(world.hosts):
        if host.phase == STARTING:
            yield f"{at} stops waiting", (after := serve(world, at))
            if not host.store and after.hosts[at].store and host.site == "shop":
                yield f"{at} founds a ring, which gets users", after.stores(at, writes=USERS)
        if host.is_cut:
            yield f"the cut of {at} heals", world.but(at, is_cut=False)
        if host.stopped_by is not None and not can_meet(world, at, host.stopped_by):
            yield f"{at} misses its rival", world.but(at, stopped_by=None)
    for at, other in permutations(HOSTS, 2):
        if can_meet(world, at, other):
            yield f"{at} meets {other}", meet(world, at, other)
            is_far = at < other and (other - at) % world.regions
            if is_far and verdicts.is_rival(introduction(world, at), introduction(world, other)):
                yield f"the introductions of {at} and {other} cross", cross(world, at, other)


# --- events ---------------------------------------------------------------------------------------


def boot(world, at, store, *, site="shop", copied=False, seeds=SITE):
    """An operator who overwrites the last copy of a write has deleted it."""
    is_home = store is None or (store.member, at) in store.members
    hosts = list(world.hosts)
    hosts[at] = Host(STARTING, store, site, 10 * world.now, is_home, copied, seeds=seeds)
    after = world._replace(hosts=tuple(hosts))
    return after._replace(acknowledged=after.acknowledged & after.held())


def as_on_disk(world, at):
    host = world.hosts[at]
    is_used = host.store and host.phase != OFF
    return host.store._replace(used=10 * world.now - 5) if is_used else host.store


def boots(world, at):
    host = world.hosts[at]
    if host.seeds != SITE:
        yield f"{at} boots", boot(world, at, host.store, seeds=host.seeds)
        return
    yield f"{at} boots empty", boot(world, at, None)
    yield f"{at} boots for another site", boot(world, at, None, site="staging")
    yield f"{at} boots from the old image", boot(world, at, world.image, copied=True)
    if host.store:
        yield f"{at} boots", boot(world, at, host.store, site=host.site)
    for other, source in enumerate(world.hosts):
        if other != at and source.store and source.site == "shop" and source.seeds == SITE:
            copy = as_on_disk(world, other)
            yield f"{at} boots as a clone of {other}", boot(world, at, copy, copied=True)
            for seeds in (DRILL, NONE) if _is_new_machine(world, at) else ():
                drill = boot(world, at, copy, copied=True, seeds=seeds)
                yield f"{at} boots as a clone of {other}, with {seeds}", drill


def _is_new_machine(world, at):
    stores = [host.store for host in world.hosts if host.store]
    return world.hosts[at] == Host() and all(it != at for s in stores for _, it in s.members)


def advice(world, at):
    """The product's message at a host that is out, or that a rival has stopped."""
    rival = world.hosts[at].stopped_by
    if rival is None:
        return AS_NEW
    me, it = introduction(world, at), introduction(world, rival)
    return meetings.described(me, it, is_stronger=True)


def follow_advice(world, at):
    """The operator restarts a host as a new one. She keeps its directory only if told to."""
    host, text = world.hosts[at], advice(world, at)
    after = set_aside(world, at) if "aside" in text and "keep" in text else world
    empty = Host(STARTING, None, host.site, 10 * world.now, seeds=host.seeds)
    return after.but(at, **empty._asdict())


def needs_operator(host):
    return host.store and (host.phase == OUT or host.stopped_by is not None)


def changes(world, at):
    """Of the ring, asked for at a member that serves."""
    store, group = world.hosts[at].store, fellows(world, at)
    if can_decide(world, at) and len(group) > 1:
        after = decided(world, group, store.members - {(store.member, at)})
        yield f"{at} leaves", after.but(at, phase=OFF, store=None)
    if at == min(group):
        present = frozenset(it for it in store.members if it[1] in group)
        if present != store.members and has_majority(world, at):
            yield f"{at} removes the absent", decided(world, group, present)
        elif present != store.members:
            step = RECOVERY_STEP - store.epoch % RECOVERY_STEP + 100 * (4 * world.now + at)
            yield f"{at} recovers", decided(world, group, present, step)


def events(world):
    world = world._replace(now=world.now + 1)
    unused = [at for at, host in enumerate(world.hosts) if host == Host()]
    for at, host in enumerate(world.hosts):
        if host.phase == OFF:
            yield from boots(world, at) if at not in unused[1:] else ()
            continue
        off = Host(OFF, as_on_disk(world, at), host.site, seeds=host.seeds)
        if needs_operator(host):
            yield f"the operator follows the advice of {at}", follow_advice(world, at)
        yield f"{at} stops", world.but(at, **off._asdict())
        if not host.is_cut:
            yield f"{at} is cut off", world.but(at, is_cut=True)
        if host.phase == SERVING and host.stopped_by is None:
            yield from changes(world, at)
    if any(host.store and host.store.ring > 10 * world.hour_at + 9 for host in world.hosts):
        yield "an hour passes", world._replace(hour_at=world.now - 1)


# --- promises -------------------------------------------------------------------------------------


def check_meeting(before, after, at, other):
    """No newcomer or stranger makes a host with data unready, or keeps one out."""
    mine, theirs = before.hosts[at], before.hosts[other]
    now = after.hosts[at]
    if mine.site != theirs.site:
        if (now.phase, now.store) != (mine.phase, mine.store) or now.stopped_by == other:
            raise Broken(f"{at} is disturbed by a host of another site")
    elif not mine.store:
        is_open = theirs.store and can_decide(before, other) and mine.joined_at < before.now
        if now.stopped_by == other or (is_open and not now.store):
            raise Broken(f"{at} is kept out of its site's ring")
    elif now.store is None or now.phase == OUT or now.stopped_by == other:
        if mine.store.writes and _is_newcomer(before, at, other):
            raise Broken(f"{at} has the data, and gives way to the newcomer {other}")
        if mine.store.writes and is_ready(before, at) and mine.store.ring < theirs.store.ring:
            raise Broken(f"{at} serves, and loses to the younger ring of {other}")
        if needs_operator(now) and after.acknowledged - follow_advice(after, at).held():
            raise Broken(f"the advice of {at} deletes an acknowledged write")
        if other in fellows(before, at):
            raise Broken(f"{at} gives way to its fellow {other}")


def _is_newcomer(world, at, other):
    mine, theirs = world.hosts[at], world.hosts[other]
    if not theirs.store:
        return True
    if mine.store.ring != theirs.store.ring:
        is_unwritten = not any(world.hosts[it].store.writes for it in fellows(world, other))
        return is_unwritten or theirs.store.ring > max(mine.store.ring, 10 * world.hour_at + 9)
    # A copy of the original's directory that has no other members yet, and no later record.
    is_original = mine.store.member == theirs.store.member and mine.is_home and not mine.copied
    is_current = mine.store.ring == 0 and mine.store.member == (at,) and theirs.copied
    if len(mine.store.members) == len(theirs.store.members) == 1:
        is_ahead = mine.store.used > theirs.store.used or mine.started < theirs.started
        return is_original and is_current and is_ahead
    # The record of a ring that has grown wins over its only founder, whoever brings it.
    has_grown = len(mine.store.members) == 1 and theirs.store.epoch > mine.store.epoch
    return is_original and is_ready(world, at) and theirs.phase == STARTING and not has_grown


def check_one_history(world, at, other):
    """Once two hosts have met and told their fellows, the ready ones are one store."""
    group = sorted({*fellows(world, at), *fellows(world, other)})
    seen = set()
    while world not in seen:
        seen.add(world)
        for one, two in permutations(group, 2):
            world = meet(world, one, two) if can_meet(world, one, two) else world
        for one in group:
            world = serve(world, one) if world.hosts[one].store else world
    ready = [world.hosts[it].store for it in group if is_ready(world, it)]
    if len({it.record for it in ready}) > 1 or len({it.member for it in ready}) < len(ready):
        raise Broken(f"two histories are ready after {at} has met {other}")
    if any(is_ready(it, at) or is_ready(it, other) for it in seen) and not ready:
        stores = [world.hosts[it].store for it in group if world.hosts[it].phase != OUT]
        if not any(stores):
            raise Broken(f"{at} and {other} have both given way")


def check_drill(world, at):
    """A host of a drill uses no address of the site, whatever answers there."""
    addresses = remembered(world, at)
    for _, other in world.hosts[at].store.members:
        if world.hosts[other].seeds == SITE:
            if can_reach(world, at, other):
                addresses.on_answer(str(other), introduction(world, at), introduction(world, other))
            if addresses.usable([str(other)]):
                raise Broken(f"the copy {at} calls {other}, to which its seeds do not lead")


def check(world):
    if world.acknowledged - world.held():
        raise Broken("an acknowledged write is deleted")
    for at, host in enumerate(world.hosts):
        if host.seeds != SITE and host.store:
            check_drill(world, at)
    for at, other in combinations(HOSTS, 2):
        is_same_site = world.hosts[at].site == world.hosts[other].site
        if is_same_site and can_meet(world, at, other) and other not in fellows(world, at):
            check_one_history(world, at, other)


def search(start, events_max):
    """Visit every state within so many events. Returns their number, or raises ``Broken``."""
    paths, queue = {start: ()}, deque([start])
    try:
        while queue:
            world = queue.popleft()
            check(world)
            further = events(world) if world.now - start.now < events_max else ()
            for name, step in (*reactions(world), *further):
                if (after := written(step)) not in paths:
                    paths[after] = (*paths[world], name)
                    queue.append(after)
            if fellows.cache_info().currsize > 100_000:
                _forget()
    except Broken as broken:
        raise Broken(f"{broken}, after: {'; '.join(paths[world])}") from None
    finally:
        _forget()
    return len(paths)


def _forget():
    fellows.cache_clear()
    can_serve.cache_clear()
    meet.cache_clear()
    written.cache_clear()


def search_all(events_max):
    """The number of states, from each of the ``LAYOUTS``, with both kinds of settings."""
    sites = [
        site(size, rejoins=rejoins, regions=regions)
        for size, regions in LAYOUTS
        for rejoins in (True, False)
    ]
    return sum(search(start, events_max) for start in sites)


if __name__ == "__main__":
    count = search_all(int(sys.argv[1]) if sys.argv[1:] else 3)
    sys.stdout.write(f"all promises hold in {count:,} states\n")
