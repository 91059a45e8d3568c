"""An operator who plays the life of a feed, while its writers and followers run.

A seed draws the operator's steps. Each begins a burst of writes, and lets something happen in it.

Rules:
    - After most steps, all faults end. The copy must then become equal to the bucket, or a follower
      must get ``FeedGap``.
    - Only a loss of rows, a drop, a backlog near its bound, or a full ring excuses a gap. If the
      bucket has two feeds, the drop or the bound of one excuses no gap of the other.
    - After a gap, the operator does what the error says: empty the copy, drop the feed, and create
      it with ``existing=True``. Until the drop, ``create_feed`` must leave a lost feed as it is.
    - A run ends at its first finding, since later ones would only follow from it.
"""

from __future__ import annotations

import io
from collections import Counter
from collections.abc import Callable, Coroutine
from contextlib import ExitStack
from random import Random
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest.mock import patch

from dynamokv import Index, UsageError, backup
from dynamokv.api.atomic.bucket_catalog import BACKLOG_BYTES_MIN
from dynamokv.records import keys
from dynamokv.testing import Ring
from tests.simulation.catalogs.storms import FAULTS, Storms
from tests.simulation.feeds.application import (
    BUCKET,
    GET_SECONDS,
    LEASE_SECONDS,
    PLAIN_KEYS,
    WAYS,
    Application,
    Finding,
    Following,
    judge,
)
from tests.simulation.feeds.checker import FeedCopy
from tests.simulation.feeds.programs import Program, VirtualForTurn
from tests.simulation.feeds.site import Site
from tests.simulation.shared_commits import SHARED, shared_commits_counted

STEPS: Final = 4
WRITERS: Final = 2

FOLLOWERS: Final = {"search": 2, "search2": 1}
"""The feeds, with the number of their followers. Only some runs have the second. Its name begins
with that of the first, so that a drop by a careless prefix would hit both."""

PART_BYTES: Final = 8000

SKEWS_MS: Final = (-7000, -300, 300, 7000)
"""Errors of a client's clock. That of a member is a quarter of it."""

SETTLE_SECONDS: Final = 40.0
"""In which calls must end, and followers must catch up, on a sound ring."""

RARE_STATES: Final = (
    *WAYS,
    *FAULTS,
    *(SHARED, "shared commits of one key", "writes refused", "writes with an unknown outcome"),
    *("copies delivered", "acknowledgements refused", "polls that failed", "gaps"),
    *("writers killed", "followers killed", "writers paused", "followers paused", "crashes"),
    *("followers closed", "creators killed", "droppers killed"),
    *("joins", "leaves", "regions cut off", "clocks set", "full disks", "drops in a full ring"),
    *("backlogs beyond the bound", "drops", "recover", "abandon", "found_again"),
    *("restores", "restores of a selection", "imports", "drills", "lost feeds created again"),
    *("backups", "restored values delivered", "typed values delivered", "indexes beside a feed"),
    *("writes of a worker", "batches delivered to a worker", "feeds that outlive another"),
    *("writes refused by a full ring", "feeds lost in a full ring", "catalogs back in format 1"),
    *("gaps after recover", "gaps after abandon", "gaps after found_again"),
)


class FeedRun:
    """One seed.

    Attributes:
        story: what has happened, a line each.
    """

    def __init__(self, seed: int) -> None:
        self.happened, self.story = Counter[str](), list[str]()
        self._seed, self._random = seed, Random(f"{seed} feeds")
        self._has_large_values = False
        self._programs: list[Program] = []
        self._writers: list[Program] = []
        self._followers: dict[Program, Following] = {}
        self._last_loss = ""  # until the feeds are checked

    def play(self) -> list[str]:
        """The findings."""
        random = self._random
        with ExitStack() as stack:
            for target, value in {
                "util.gil.urandom": Random(f"{self._seed} ids").randbytes,
                "api.ordered.first_times._done": set(),  # no run knows of earlier ones
                "api.plumbing.turns.ForTurn": VirtualForTurn,
                # So a short backlog has several batches, and tombstones enough to raise the floor.
                "api.feeds.queue_readers.BATCH_CHANGES": random.choice((1, 3, 256)),
                "api.feeds.queue_readers.QUIET_TOMBSTONES": random.choice((2, 32)),
                # So a record with large values has several keys.
                "api.feeds.queues.PART_BYTES": PART_BYTES,
                "api.feeds.records.PART_BYTES": PART_BYTES,
                "api.feeds.copies.COPIES_AT_ONCE": random.choice((2, 100)),
            }.items():
                stack.enter_context(patch(f"dynamokv.{target}", value))
            stack.enter_context(shared_commits_counted(self.happened))
            self._folder = stack.enter_context(TemporaryDirectory())
            self._site = Site(self._seed, random)
            self._ring = stack.enter_context(self._site.ring)
            stack.callback(lambda: [self._kill(it) for it in [*self._programs]])
            try:
                self._play()
            except Finding as finding:
                return [str(finding)]
        return []

    def _play(self) -> None:
        random, ring = self._random, self._ring
        self._application = Application(ring, random, self._note)
        self._storms, self._operator = Storms(ring, random, self._note), ring.client()
        self._orders = self._application.bucket_of(self._operator)
        self._feeds, self._worker_share = self._application.feeds, random.choice((0, 0, 0.5))
        self._stutter_share, self._queues = (
            random.choice((0, 0.1, 0.3)),
            random.choice((1, 1, 2, 4)),
        )
        self._note("members", [it.name for it in ring])
        self._writers = [self._start() for _ in range(WRITERS)]
        first, second = FOLLOWERS
        self._create(first, existing=random.random() < 0.6)
        if random.random() < 0.3:
            self._create(second)
        steps = {
            **dict.fromkeys((self._kill_one, self._pause_one, self._storm, self._load), 3),
            **dict.fromkeys((self._crash, self._set_clocks, self._turn_back, self._lose), 2),
            self._fill: 4,
            self._index: 2 * self._application.is_typed,
            **dict.fromkeys((self._move, self._forget, self._drop), 1),
        }
        for step in random.choices([*steps], [*steps.values()], k=STEPS):
            step()
            if any(it.may_have_gap for it in self._feeds.values()) or random.random() < 0.6:
                self._settle()
        self._settle()

    def _note(self, event: str, detail: object = "") -> None:
        self.happened[event] += 1
        self.story.append(f"{self._ring.seconds:9.3f}  {event}  {detail}")

    # --- processes --------------------------------------------------------------------------------

    def _start(self) -> Program:
        random, member = self._random, self._random.choice(self._ring.nodes)
        if random.random() < self._worker_share:
            program = Program(self._site.worker_of(member), random, self._stutter_share, member)
        else:
            client = self._ring.client(region=member.config.region)
            program = Program(client, random, self._stutter_share)
        if random.random() < 0.3:
            self._skew(program)
        self._programs.append(program)
        return program

    def _kill(self, program: Program) -> None:
        if program.process.alive:
            self._ring.cluster.kill(program.process)
        program.discard_tasks()
        self._followers.pop(program, None)
        for group in (self._programs, self._writers):
            if program in group:
                group.remove(program)

    def _follow(self, feed: Following, feed_id: int | None) -> Program:
        program = self._start()
        program.start(self._application.follow(program, feed, feed_id))
        self._followers[program] = feed
        return program

    def _followers_of(self, feed: Following) -> list[Program]:
        return [program for program, it in self._followers.items() if it is feed]

    def _restart_programs(self) -> None:
        """Replace those that were killed, and the workers of hosts that are gone."""
        for it in [it for it in self._programs if it.member not in (None, *self._ring)]:
            self._kill(it)
        while len(self._writers) < WRITERS:
            self._writers.append(self._start())
        for name, feed in self._feeds.items():
            while len(self._followers_of(feed)) < FOLLOWERS[name]:
                self._follow(feed, feed.id)

    def _stop_followers(self) -> None:
        """They close in good order, or are killed."""
        if self._random.random() < 0.7:
            for it in self._followers:
                it.is_stopping = True
            self._wait(lambda: not any(it.tasks for it in self._followers))
            self._note("followers closed")
        self._raise_errors()
        for it in [*self._followers]:
            self._kill(it)

    def _burst(self, calls: int = 10, way: str | None = None) -> None:
        """Begin writes, and return in the middle of them."""
        random = self._random
        seconds = random.choice((0.0, 0.05, 0.3))
        for _ in range(calls):
            writer = random.choice(self._writers)
            writer.start(self._application.write(writer, random.random() * seconds, way))
        self._advance(random.random() * (seconds + 0.03))

    def _advance(self, seconds: float) -> None:
        self._ring.cluster.run(seconds)
        self._raise_errors()

    def _raise_errors(self) -> None:
        for program in self._programs:
            for error in program.errors:
                raise error

    def _wait(self, is_done: Callable[[], object], seconds: float = 0.1) -> bool:
        """Whether that becomes true in ``SETTLE_SECONDS``. It is asked at this interval."""
        until = self._ring.seconds + SETTLE_SECONDS
        while not (result := is_done()) and self._ring.seconds < until:
            self._advance(seconds)
        return bool(result)

    def _finish_writes(self) -> None:
        if not self._wait(lambda: not any(it.tasks for it in self._writers)):
            raise Finding("a write never ends")

    # --- the feed ---------------------------------------------------------------------------------

    def _create(self, name: str, *, existing: bool = True) -> None:
        application, is_first = self._application, name not in self._feeds
        if existing and not self._feeds:
            self._orders.batch_put({it[1]: application.new_value(it) for it in PLAIN_KEYS})
        if existing:
            self._burst(6)
            self._burst(4, "puts")
        options = {"existing": existing, "queues": self._queues, "timeout": 60}
        self._die_in("creators killed", lambda it: it.create_feed(name, **options))
        info = self._orders.create_feed(name, **options)
        self._note("creations", info)
        if info.state != "ready":
            raise Finding(f"a new feed is not ready: {info}")
        self._feeds[name] = feed = Following(name, info.id, FeedCopy(application.writes))
        if is_first:
            self._follow(feed, None)
        self._restart_programs()
        self._burst(6)

    def _die_in(self, event: str, call: Callable[[Any], Coroutine]) -> None:
        """Now and then, another process begins the operator's next call, and is killed."""
        if self._random.random() < 0.25:
            program = self._start()
            program.start(call(self._application.bucket_of(program.kv)))
            self._advance(self._random.random() ** 2 * 0.3)
            if program.tasks:
                self._note(event, program.name)
            self._kill(program)

    def _settle(self) -> None:
        """End all faults, and let the followers catch up. After a gap, make the feed again."""
        self._storms.end()
        self._ring.heal()
        self._restart_programs()
        self._catch_up()
        while ended := [it for it in self._feeds.values() if it.has_gap]:
            if self._last_loss:
                self._note(f"gaps after {self._last_loss}")
            if not all(it.may_have_gap for it in self._feeds.values()):
                self._note("feeds that outlive another")
            self._make_again(ended[0])
            self._catch_up()
        self._last_loss = ""

    def _catch_up(self) -> None:
        self._finish_writes()

        def findings() -> list[str]:
            whole = [it for it in self._feeds.values() if not it.has_gap]
            items = self._application.items_of(self._operator) if whole else {}
            return [f"{text} ({it.name})" for it in whole for text in it.copy.of_end(items)]

        if not self._wait(lambda: not findings(), 0.5):
            judge(findings())
        self._raise_errors()
        for feed in self._feeds.values():
            judge(feed.copy.of_refusals())
            self._note("checks", (feed.name, "a gap" if feed.has_gap else feed.copy.items))

    def _make_again(self, old: Following) -> None:
        """The followers of the old feed go on meanwhile, and a late one starts afterwards."""
        if any((it.name, it.state) == (old.name, "lost") for it in self._orders.feeds()):
            info = self._orders.create_feed(old.name, timeout=60)
            self._note("lost feeds created again", info)
            if info.state != "lost":
                raise Finding(f"a creation hides that a feed is lost: {info}")
        self._orders.drop_feed(old.name, timeout=60)
        self._application.may_refuse = False
        self._check_format()
        self._create(old.name)
        self._check_format()
        self._follow(old, self._random.choice((old.id, self._unnamed(old))))
        stale = self._followers_of(old)
        if not self._wait(lambda: not any(it.tasks for it in stale)):
            raise Finding("a follower of a dropped feed gets no FeedGap")
        self._raise_errors()
        for it in stale:
            self._kill(it)

    def _check_format(self) -> None:
        """The previous release writes a bucket only if its catalog has format 1. That release would
        pass a feed by, and has to work again after the last drop."""
        expected = 2 if self._orders.feeds() else 1
        for _, catalog in self._operator.atomic(keys.CATALOG_BUCKET.decode()).items():
            if catalog["format"] != expected:
                raise Finding(f"a catalog does not have format {expected}: {catalog}")
            if expected == 1:
                self._note("catalogs back in format 1")

    def _unnamed(self, old: Following) -> int | None:
        """No id, unless the ring is a new one. There, only the id can tell of the earlier feed."""
        return old.id if self.happened["found_again"] else None

    # --- steps ------------------------------------------------------------------------------------

    def _choose_program(self, what: str) -> Program:
        role, group = self._random.choice(
            [("writers", self._writers), ("followers", [*self._followers])]
        )
        program = self._random.choice(group)
        self._note(f"{role} {what}", program.name)
        return program

    def _kill_one(self) -> None:
        self._burst()
        self._kill(self._choose_program("killed"))
        self._burst(4)
        self._restart_programs()

    def _pause_one(self) -> None:
        """For longer than a lease, and perhaps than the floor lags."""
        self._burst()
        program = self._choose_program("paused")
        self._ring.cluster.pause(program.process)
        self._advance(self._random.choice((LEASE_SECONDS + 0.5, 6.0)))
        self._burst(6)
        self._advance(0.3)
        self._ring.cluster.resume(program.process)

    def _storm(self) -> None:
        self._storms.end()
        if self._site.has_regions and self._random.random() < 0.8:
            self._burst()
            self._ring.cut_off(region := self._random.choice(("eu", "us")))
            self._note("regions cut off", region)
        else:
            self._storms.begin(
                self._random.choice([*self._writers, *self._followers]).network_address
            )
        self._burst()
        self._advance(self._random.choice((0.3, 3.0)))
        self._storms.end()
        self._ring.heal()

    def _crash(self) -> None:
        self._burst()
        member = self._random.choice(self._ring.nodes)
        self._ring.crash(member, power=self._random.random() < 0.5)
        self._note("crashes", member.name)
        self._burst(4)
        self._advance(self._random.choice((0.1, 2.0)))
        self._ring.heal()

    def _set_clock(self, process: Any, offset_ms: int) -> None:
        process.clock.offset_ms = offset_ms
        self._note("clocks set", (process.name, offset_ms))

    def _skew(self, program: Program) -> None:
        if not program.member:  # a worker has its member's clock
            self._set_clock(program.process, self._random.choice(SKEWS_MS))

    def _set_clocks(self) -> None:
        """A backlog gathers meanwhile, whose stamps are not in the order of its versions."""
        random = self._random
        self._stop_followers()
        if random.random() < 0.3:
            member = random.choice(self._ring.nodes)
            self._set_clock(member.session.process, random.choice(SKEWS_MS) // 4)
        for writer in self._writers:
            self._skew(writer)
        self._burst()
        self._finish_writes()
        self._restart_programs()

    def _turn_back(self) -> None:
        """Idle followers raise the floors of their queues, store that with their next batch, and
        die. Then the writers' clocks go back, so their stamps lie below the floors."""
        self._finish_writes()
        self._advance(2 * GET_SECONDS + 0.5)
        self._burst(4, "puts")
        self._finish_writes()
        self._advance(0.1)
        for it in [*self._followers]:
            self._kill(it)
        for it in self._writers:
            if not it.member:
                self._set_clock(it.process, min(SKEWS_MS))
        self._burst(4)
        self._finish_writes()
        self._restart_programs()

    def _move(self) -> None:
        ring = self._ring
        self._burst()
        region = self._random.choice(ring.nodes).config.region
        self._note("joins", ring.add(region=region).name)
        if self._random.random() < 0.6:
            self._burst()
            member = self._random.choice([it for it in ring if it.config.region == region])
            self._note("leaves", member.name)
            member.leave()
            self._restart_programs()

    def _index(self) -> None:
        """An index comes and goes. It shares the catalog and the fence of the feeds."""
        self._burst()
        self._orders.create_index(Index("number", field="number"), timeout=60)
        self._note("indexes beside a feed")
        self._burst(6)
        self._orders.drop_index("number", timeout=60)

    def _feed_to_end(self) -> Following:
        feed = self._random.choice([*self._feeds.values()])
        feed.may_have_gap = True
        return feed

    def _drop(self) -> None:
        self._burst()
        feed = self._feed_to_end()
        self._die_in("droppers killed", lambda it: it.drop_feed(feed.name, timeout=60))
        self._note("drops", (feed.name, self._orders.drop_feed(feed.name, timeout=60)))
        self._expect_gap(feed, "a dropped feed")

    def _expect_gap(self, feed: Following, subject: str) -> None:
        self._restart_programs()
        if not self._wait(lambda: feed.has_gap):
            raise Finding(f"no follower of {subject} gets FeedGap")

    def _gather_backlog(self, size_bytes: int) -> None:
        """Nobody follows, and the values of six puts have this size together."""
        self._finish_writes()
        self._stop_followers()
        self._application.padding = size_bytes // 6
        self._has_large_values |= size_bytes > 0
        self._burst(6, "puts")
        self._finish_writes()
        self._application.padding = 0

    def _forget(self) -> None:
        """The backlog passes its bound, and the writers go on."""
        self._settle()
        feed = self._feed_to_end()
        self._orders.create_feed(feed.name, max_backlog=BACKLOG_BYTES_MIN, timeout=60)
        refused = self.happened["writes refused"]
        self._gather_backlog(2 * BACKLOG_BYTES_MIN)
        self._note("backlogs beyond the bound")
        if refused != self.happened["writes refused"]:
            raise Finding("a forgotten feed stops a writer")
        self._burst(4)
        self._expect_gap(feed, "a feed beyond its bound")

    def _fill(self) -> None:
        """In a full ring, followers drain the backlog, or the feed can be dropped."""
        if not self._site.has_volumes:
            return self._crash()
        self._settle()
        self._gather_backlog(self._random.choice((0, 0, BACKLOG_BYTES_MIN)))
        self._site.fill(is_full=True)
        self._note("full disks")
        for feed in self._feeds.values():
            feed.may_have_gap |= self._has_large_values
        refused = self.happened["writes refused"]
        self._burst(4)
        if is_dropping := self._random.random() < 0.3:
            self._note("drops in a full ring")
            self._drop()
        self._restart_programs()
        self._catch_up()
        if refused < self.happened["writes refused"]:
            self._note("writes refused by a full ring")
        if not is_dropping and any(it.has_gap for it in self._feeds.values()):
            self._note("feeds lost in a full ring")
        return self._site.fill(is_full=False)

    def _lose(self) -> None:
        site, random = self._site, self._random
        self._burst()
        self._application.may_refuse = True
        for feed in self._feeds.values():
            feed.may_have_gap = True
        losses = [site.recover, site.abandon, site.found_again]
        losses = [] if site.has_regions else random.sample(losses, len(losses))
        if self.happened["joins"] or self.happened["recover"]:  # the founders are no longer known
            losses = [it for it in losses if it != site.found_again]
        if loss := next(filter(self._strikes, losses), None):
            self._note(loss.__name__, f"{len(self._ring)} members are left")
            self._last_loss = loss.__name__
            self._restart_programs()
            self._burst(6)
            for name in self._feeds if random.random() < 0.5 else ():  # the application starts
                self._note("starts", self._orders.create_feed(name, timeout=60))

    def _strikes(self, loss: Callable[[], bool]) -> bool:
        self._application.is_ring_new = loss == self._site.found_again
        return loss()

    def _load(self) -> None:
        """Save the ring with a backlog, and load that once the backlog is acknowledged."""
        random, operator = self._random, self._operator
        self._gather_backlog(0)
        # The previous release does not know the rows of feeds, so its files have them.
        with patch.object(keys, "_TRANSIENT", random.choice(((), (), keys._TRANSIENT))):
            backup.create(operator, self._folder, share=1.0)
            backup.export_to(operator, export := io.BytesIO(), share=1.0)
        self._note("backups")
        self._settle()
        self._burst(6)
        match way := random.choice(("restores", "restores of a selection", "imports", "drills")):
            case "restores":
                backup.restore(operator, self._folder, overwrite=True)
            case "restores of a selection":
                selection = random.choice(({}, {"key": "key-0"}, {"prefix": "key-"}))
                self._restore_exactly(selection)
            case "imports":
                data = export.getvalue()
                backup.import_from(
                    operator, io.BytesIO(data), overwrite=True, accept_missing=not data
                )
            case "drills":
                self._drill()
        self._note(way)

    def _restore_exactly(self, selection: dict[str, str]) -> None:
        try:
            backup.restore(self._operator, self._folder, bucket=BUCKET, exact=True, **selection)
        except UsageError:
            # A selection that matches nothing is refused.
            with backup.read(self._folder) as saved:
                if any(saved.atomic(BUCKET).keys(*selection.values())):
                    raise

    def _drill(self) -> None:
        """In a new ring that is restored from the backup, the feed is lost, and has no rows."""
        with Ring(1, partitions=2) as ring:
            ring.advance(self._ring.seconds)
            backup.restore(ring[0], self._folder)
            for name in self._feeds:
                if (info := ring[0].atomic(BUCKET).create_feed(name)).state != "lost":
                    raise Finding(f"a feed is not lost in a restored ring: {info}")
            if any(ring[0].atomic("dynamokv.feeds").partition_keys()):
                raise Finding("a restore brings back the rows of a feed")
