"""One turn of a load that uses each kind of call, and whose results are known in advance."""

import threading

import dynamokv

POPULAR_READS = 4
"""In a turn. A key that is read again and again is leased or lent."""


def prepare(kv):
    kv.atomic("players").create_index(dynamokv.Index("turn", field="turn", unique=True))


def write(kv, turn):
    """The turns are numbered from 1 on, and never overlap."""
    kv.bucket("turns").put(str(turn), {"turn": turn, "list": [1, 2.5, None]})
    kv.put("popular", turn)
    assert kv.atomic("counts").incr("turns") == turn
    kv.counters("sales").incr("tea")
    kv.sets("seen").add("turns", turn)
    kv.ordered("log").put(f"{turn:06}", turn)
    assert kv.atomic("players").add(f"user {turn}", {"turn": turn})
    bank = kv.atomic("bank")
    assert kv.transact(lambda tx: [tx[bank].decr("ada"), tx[bank].incr("bob")]) == [-turn, turn]


def read(kv, turn):
    """Find what the latest turn has written."""
    assert kv.bucket("turns").get(str(turn)) == {"turn": turn, "list": [1, 2.5, None]}
    for _ in range(POPULAR_READS):
        assert kv.get("popular") == kv.atomic("counts").get("turns") == turn
    assert kv.counters("sales").get("tea") == kv.ordered("log").get(f"{turn:06}") == turn
    assert turn in kv.sets("seen").get("turns")
    assert [it.key for it in kv.atomic("players").query("turn", turn)] == [f"user {turn}"]


def read_all(kv, last):
    """Find what all turns have written."""
    turns = [*range(1, last + 1)]
    assert sorted(map(int, kv.bucket("turns").keys())) == turns
    assert [turn for _, turn in kv.ordered("log").items()] == turns
    assert sorted(kv.sets("seen").get("turns")) == turns
    assert dict(kv.atomic("bank").items()) == {"ada": -last, "bob": last}
    report = kv.atomic("players").check_index("turn")
    assert (report.items, report.missing, report.duplicates) == (last, 0, [])
    read(kv, last)


class Listener:
    """Watches the popular key and subscribes to a channel, for as long as the handle is open."""

    def __init__(self, kv):
        self._latest = {}
        for name, receiver in ("watch", kv.watch("popular")), ("channel", kv.subscribe("news")):
            threading.Thread(target=self._follow, args=(name, receiver), daemon=True).start()

    def _follow(self, name, receiver):
        for event in receiver:
            self._latest[name] = event.value

    def has_heard(self, turn):
        return self._latest == {"watch": turn, "channel": turn}
