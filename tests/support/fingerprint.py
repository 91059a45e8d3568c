"""The fingerprint of a simulation: a hash of all its events. Two runs with the same seed have the
same one, whatever Python's hash seed and version are."""

from __future__ import annotations

from struct import Struct

from xxhash import xxh3_64

from dynamokv.protocol.base import effects as e
from dynamokv.protocol.base.effects import Effect, Event
from dynamokv.testing.simulation.cluster import Cluster
from dynamokv.testing.simulation.network import Endpoint
from dynamokv.testing.simulation.process import Process
from dynamokv.wire import codec
from dynamokv.wire.messages import Message
from dynamokv.wire.schema import TAG_OF

_HEAD = Struct(">QIIB")

_KINDS = {
    kind: number
    for number, kind in enumerate(
        [
            type(None),
            *(e.Request, e.Forget, e.Received, e.PeerUp, e.PeerDown, e.Undelivered, e.Written),
            *(e.WriteFailed, e.TopologyStored, e.IdentityStored, e.CopiesStored, e.Tick, e.Stop),
            *(e.WriteCleanShutdown, e.ExchangeStored),
            e.WriteCleanShutdown,
            e.HintsRefused,
            e.WriteBarrier,
            e.HorizonsGone,
            e.BallotStored,
            e.Voted,
            e.Manage,
            e.SeedResolved,
            e.PromiseStored,
            e.Changed,
            *(e.BlockRead, e.TableBuilt, e.TableInstalled, e.ChangesStored),
            e.OwnRowsStored,
            *(e.Confirm, e.GrantDue, e.PromisesStored),
            e.SweepRefused,
            e.StandIn,
        ]
    )
}


class Fingerprint:
    """The hash of all events of a cluster from now on."""

    def __init__(self, cluster: Cluster) -> None:
        self._hash = xxh3_64()
        self._update = self._hash.update
        self._schedule = cluster.schedule
        cluster.watchers.append(self._step)
        cluster.network.on_send = self._frame

    def text(self) -> str:
        """Its present value."""
        return self._hash.hexdigest()

    def _step(self, process: Process, event: Event | None, effects: list[Effect]) -> None:
        update = self._update
        now_ns = self._schedule.now_ns
        update(_HEAD.pack(now_ns, process.number, len(effects), _KINDS[type(event)]))
        for effect in effects:
            kind = type(effect)
            if kind is e.Send:
                continue  # ``_frame`` adds it
            if kind is e.Write:
                for key, record in effect.rows:  # type: ignore[union-attr]
                    update(key)
                    update(b"" if record is None else record)
            elif kind is e.Reply:
                update(_message(effect.message))  # type: ignore[union-attr]
            else:
                update(kind.__name__.encode())

    def _frame(self, source: Endpoint, frame: bytes) -> None:
        self._update(source.address.encode())
        self._update(frame)


def _message(message: Message) -> bytes:
    return codec.encode((TAG_OF[type(message)], *message))
