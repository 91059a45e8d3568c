"""A member shows counters and ordered items only to clients whose release knows them."""

import pytest

from dynamokv.protocol.coordinator import older_clients
from dynamokv.protocol.coordinator.older_clients import IGNORING_SECONDS, PROMPT_SECONDS
from dynamokv.protocol.coordinator.scan import PAGES_MAX
from dynamokv.records.key_kinds import COUNTERS, item_key
from dynamokv.records.keys import name_of
from dynamokv.wire import messages as m
from dynamokv.wire.messages.features import ASKS_FEATURES, RELEASES, Feature
from dynamokv.wire.messages.pages import Content
from tests.protocol.coordinator.test_agreed_pages import agree, filled, write
from tests.protocol.coordinator.test_scan import FIRST, answered, request, rows_of
from tests.protocol.coordinator.test_undecided_rows import DELETED
from tests.protocol.single_node import CLIENT, only, sent
from tests.ring.records import renewed

BUCKET = name_of(b"pages", b"")
ORDINARY = [BUCKET + b"home", BUCKET + b"\xff"]
OTHERS = [BUCKET + COUNTERS + b"home", BUCKET + item_key(b"home", b"1")]
LISTING = request(id=9, prefix=BUCKET)
BACKUP = m.ReadPage(9, 1, 5000, FIRST, 8, b"", Content.RECORDS)


@pytest.fixture
def lone():
    return filled(1, n=1, names=ORDINARY + OTHERS)[0]


def name_level(lone, level=RELEASES["0.5.0"], client=CLIENT):
    question = m.TopologyRequest(ASKS_FEATURES + level, lone.state.settings.cluster)
    return lone.receive(client, question)


@pytest.mark.parametrize(
    ("level", "names"), [(RELEASES["0.5.0"], ORDINARY), (Feature.KEY_KINDS, ORDINARY + OTHERS)]
)
def test_only_the_first_page_waits_for_the_level(lone, level, names):
    (prompt,) = lone.receive(CLIENT, LISTING)
    assert prompt.message.epoch > lone.state.ring.epoch
    assert not sent(m.Scanned, name_level(lone, client=b"other"))
    for effects in (name_level(lone, level), lone.receive(CLIENT, LISTING)):
        assert only(m.Scanned, effects).keys == rows_of(lone, names)
    assert not sent(m.Refresh, lone.after(PROMPT_SECONDS))


def test_ordinary_keys_and_the_names_of_buckets_need_no_level(lone):
    assert len(only(m.Scanned, lone.receive(CLIENT, request(prefix=BUCKET + b"h"))).keys) == 1
    assert len(only(m.Scanned, lone.receive(CLIENT, request())).keys) == 4


def test_an_older_backup_fails_also_at_a_merged_page():
    lone, _ = filled(names=OTHERS)
    name_level(lone)
    agreed = agree(lone, lone.receive(CLIENT, BACKUP))
    merged = answered(lone, agree(lone, lone.receive(CLIENT, BACKUP), but=[0]), [])
    for effects in (agreed, merged):
        assert only(m.Failed, effects)[:2] == (9, m.FailedCode.UNSUPPORTED)


def test_deleted_items_fail_no_backup():
    lone, keys = filled(1, n=1, names=ORDINARY)
    write(lone, OTHERS, DELETED)
    lone.durable()
    name_level(lone)
    assert only(m.Page, lone.receive(CLIENT, BACKUP)).keys == keys


def test_prompts_have_rising_epochs_and_end_with_the_request(lone):
    first = only(m.Refresh, lone.receive(CLIENT, LISTING))
    assert only(m.Refresh, lone.after(PROMPT_SECONDS)).epoch > first.epoch
    assert not sent(m.Refresh, lone.after(LISTING.budget_ms / 1000))
    assert not sent(m.Scanned, name_level(lone))


@pytest.mark.parametrize("seconds", [PROMPT_SECONDS, IGNORING_SECONDS])
def test_a_client_that_was_just_prompted_is_told_of_a_new_topology(lone, seconds):
    lone.receive(CLIENT, LISTING)
    name_level(lone)
    lone.after(seconds)
    lone.state.adopt(renewed(lone.state.ring.record))
    assert bool(sent(m.Refresh, lone.after(0))) == (seconds < IGNORING_SECONDS)


def test_a_client_whose_level_was_dropped_is_asked_again(lone, monkeypatch):
    monkeypatch.setattr(older_clients, "LEVELS_MAX", 1)
    name_level(lone)
    name_level(lone, client=b"other")
    assert sent(m.Refresh, lone.receive(CLIENT, LISTING))


def test_waiting_pages_count_towards_the_limit(lone):
    for _ in range(PAGES_MAX):
        lone.receive(CLIENT, LISTING)
    assert only(m.Failed, lone.receive(CLIENT, LISTING)).code == m.FailedCode.OVERLOADED
