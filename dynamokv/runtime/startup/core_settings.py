"""The settings of the protocol core, taken from a configuration by name.

A setting of both has the same name in both, so it is spelled out nowhere else.
"""

from __future__ import annotations

from dataclasses import fields
from typing import Any

from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.protocol.process_state import Settings


def core_settings(config: NodeConfig | ClientConfig, **changes: Any) -> Settings:
    """What the core takes from this configuration, with ``changes``. A setting that is not set has
    the core's own default."""
    shared = {field.name for field in fields(config)} & {*Settings._fields}
    given = {name: getattr(config, name) for name in shared}
    return Settings(**{name: value for name, value in given.items() if value is not None} | changes)
