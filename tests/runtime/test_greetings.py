"""Between two processes of this release, a failure arrives as it was sent, on every connection."""

from contextlib import ExitStack

import pytest

import dynamokv
from dynamokv.protocol.base.effects import LOCAL, Origin, answer
from dynamokv.transport import zeromq
from dynamokv.wire import messages as m
from tests.runtime.shared.test_direct_calls import attach, start, warm_up
from tests.support.handles import runtime_of
from tests.support.lines import open_lines

pytestmark = pytest.mark.slow

TEXT = "the disk is full"
"""0.9.0 would read the cause ``NO_ROOM`` into it."""


@pytest.mark.parametrize("way", ["link", "line", "worker's link", "worker's stream"])
def test_no_cause_is_read_into_the_text_of_a_failure(way, tmp_path, monkeypatch):
    monkeypatch.setattr(zeromq, "SAFETY_SECONDS", 0.005)
    with ExitStack() as stack:
        host = stack.enter_context(start(tmp_path))
        is_worker = way.startswith("worker")
        kv = stack.enter_context(attach(tmp_path) if is_worker else dynamokv.connect(host.address))
        if way == "line":
            open_lines(kv)
        elif way == "worker's stream":
            warm_up(kv)
        elif way == "link":
            monkeypatch.setattr(runtime_of(kv), "_send", lambda attempt: None)
        else:
            monkeypatch.setattr(runtime_of(kv)._pool, "grow", lambda: None)

        def fail(peer, id):
            return [answer(Origin(peer, id), m.Failed.because(id, m.FailedCode.USAGE, TEXT))]

        core = runtime_of(host).host.member.core
        receive = core.receive
        monkeypatch.setattr(core, "request", lambda ticket, _: fail(LOCAL, ticket))
        monkeypatch.setattr(
            core,
            "receive",
            lambda peer, it: fail(peer, it.id) if type(it) is m.PutRequest else receive(peer, it),
        )
        with pytest.raises(dynamokv.DynamoKVError, match=TEXT) as raised:
            kv.put("key", "value")
        monkeypatch.undo()
    assert raised.value.cause is m.NO_CAUSE
