"""Read-ahead: several partitions are under way, and their pages come in order."""

from __future__ import annotations

from random import Random

import pytest

from dynamokv import Overloaded, ReadFailed
from dynamokv.api.listings.read_ahead import LANES, PAGES_AHEAD, ReadAhead
from dynamokv.records.keys import partition_of, partition_range, row_key
from dynamokv.wire import messages as m

FIRST = partition_range(0)[0]


class Members:
    """Answers scans of partitions of the given sizes; ``fails`` gives a request's error."""

    def __init__(self, sizes, page=200, fails=lambda _: 0):
        self.rows = [row_key(p, b"%06d" % n) for p, size in enumerate(sizes) for n in range(size)]
        self.ahead = ReadAhead([(FIRST, len(sizes))], lambda *span: span)
        self.rounds, self.page, self.fails = [], page, fails

    def answer(self, start, until):
        if code := self.fails(start):
            return m.Failed.because(0, code, "no")
        end = partition_range(until)[0]
        rows = [row for row in self.rows if start <= row < end]
        return m.Scanned(0, [*rows, end][min(self.page, len(rows))], rows[: self.page], [])

    def next_keys(self):
        call, replies = self.ahead.next_page(), None
        try:
            while True:
                self.rounds.append(call.send(replies))
                replies = [self.answer(*span) for span in self.rounds[-1]]
        except StopIteration as done:
            return done.value[1].keys

    def all_keys(self):
        keys = []
        while not self.ahead.over:
            keys += self.next_keys()
        return keys


@pytest.mark.parametrize("seed", range(20))
def test_each_row_comes_once_and_in_order_whatever_fails(seed):
    random = Random(seed)
    codes = (0, 0, 0, 0, m.FailedCode.OVERLOADED, m.FailedCode.READ_FAILED)
    sizes = [random.choice((0, 0, 1, 30)) for _ in range(random.randint(1, 64))]
    members, keys = Members(sizes, random.randint(1, 40), lambda _: random.choice(codes)), []
    while not members.ahead.over:
        try:
            keys += members.next_keys()
        except Overloaded, ReadFailed:
            assert members.rounds
    assert keys == members.rows


def test_the_first_page_takes_one_request_and_later_ones_go_together():
    members = Members([150] * 64)
    members.next_keys()
    assert [len(it) for it in members.rounds] == [1]
    members.all_keys()
    assert max(map(len, members.rounds)) == LANES
    assert len(members.rounds) < 64 / 2


def test_an_empty_store_takes_few_requests():
    members = Members([0] * 512)
    assert members.all_keys() == []
    assert len(members.rounds) <= 4


def test_only_a_few_pages_are_read_ahead():
    members = Members([100] * 32, page=1)
    for _ in range(90):
        members.next_keys()
    ahead = [start for spans in members.rounds for start, _ in spans if partition_of(start)]
    assert len(ahead) == (LANES - 1) * PAGES_AHEAD


def test_a_refusal_that_the_read_ahead_has_caused_is_no_error():
    members = Members([150] * 32)
    members.fails = lambda _: m.FailedCode.RATE_LIMITED * (len(members.rounds[-1]) > 1)
    assert members.all_keys() == members.rows
