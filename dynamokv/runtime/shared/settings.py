"""The settings of a shared member, and how those of a process that uses it differ.

A *shared* member serves all processes of a host, and one of those processes runs it. Each process
has its own settings, but only those of the process that runs the member have an effect. So the
member sends its settings as texts (``described``), and the other processes log how theirs differ.

Rules:
    - A difference only causes a warning. If it were an error, a rolling restart could never change
      a setting, because the new workers would be refused. There are exceptions:
      ``startup.member.compare`` refuses a difference in settings that are fixed for the ring, and
      ``SharedDirectory`` refuses another storage engine.
    - A process is also refused if the member syncs less often than the process asks for, because a
      power cut would lose writes that the process takes for durable.
    - A process with ``shared="attach"`` needs no settings, so those that it leaves at their
      defaults are not compared. The exception is the serializer, which it needs to read the values
      that the other processes write.
    - Secrets are compared by a hash, and not even that is logged.
"""

from __future__ import annotations

from dataclasses import fields
from enum import Enum
from pathlib import Path
from types import ModuleType
from typing import Any, Final

from dynamokv.config import NodeConfig
from dynamokv.errors import ConfigError
from dynamokv.types import Durability
from dynamokv.util.addresses import is_auto, split_address

_NOT_COMPARED: Final = frozenset(
    {"shared", "data_dir", "consistency", "request_timeout", "replace", "wait"}
    | {"server", "switch_interval", "cluster", "partitions", "n", "engine"}
    | {"local_copies_max", "local_copies_bytes_max"}
)
"""Settings that are not compared here. Some apply to a single process, or only to the first start.
The others belong to the ring or to the data directory, and are checked elsewhere."""

_SAFEST_FIRST: Final = (Durability.FSYNC.value, Durability.INTERVAL.value, Durability.OS.value)


def described(config: NodeConfig) -> dict[str, str]:
    """The settings that all processes should agree on, as texts that contain no secret."""
    names = (field.name for field in fields(config) if field.name not in _NOT_COMPARED)
    return {name: _text(name, getattr(config, name)) for name in names}


def differences(config: NodeConfig, running: dict[str, str]) -> list[str]:
    """One text for each setting that differs from the ``described`` ones of the running member."""
    ours = described(config)
    if config.shared == "attach":
        # Leave out the settings that have their defaults, except for the serializer.
        unset = described(NodeConfig()).items() - {("serializer", "None")}
        ours = dict(ours.items() - unset)
    differing = sorted(name for name, text in ours.items() if running.get(name, text) != text)
    return [
        "secret is another one"
        if name == "secret"
        else f"{name} is {running[name]} there and {ours[name]} here"
        for name in differing
    ]


def refuse_lower_durability(config: NodeConfig, running: dict[str, str]) -> None:
    """Raise ``ConfigError`` if the running member, as ``described``, syncs less often than this
    process asks for. One that attaches asks for nothing."""
    ours = described(config)["durability"]
    theirs = running.get("durability", ours)
    if config.shared != "attach" and _SAFEST_FIRST.index(theirs) > _SAFEST_FIRST.index(ours):
        raise ConfigError(
            f"the shared member runs with durability={theirs!r}, so writes would be less safe "
            f"than with this process's {ours!r}: stop all processes of the member before you "
            "raise it, or give this one the same value. In a shell or a cron job, pass "
            "shared='attach'"
        )


def is_fixed(address: str) -> bool:
    """Whether the port is the same at every start. Port 0 picks a free port, except with the host
    ``auto``, where it usually stands for the port of the seeds."""
    return is_auto(address) or split_address(address)[1] != 0


def _text(name: str, value: Any) -> str:
    if name == "secret":
        return " ".join(secret.derived(b"shared member").hex() for secret in value)
    if name == "serializer" and value is not None:
        # A class or function is named without its module, because a script's module is ``__main__``
        # in one process and has another name in the next.
        if isinstance(value, ModuleType):
            return value.__name__
        return str(getattr(value, "__qualname__", type(value).__qualname__))
    if isinstance(value, tuple) and not hasattr(value, "_fields"):
        return f"[{', '.join(sorted(map(str, value)))}]"
    if isinstance(value, Path):
        return str(value.absolute())
    return str(value.value if isinstance(value, Enum) else value)
