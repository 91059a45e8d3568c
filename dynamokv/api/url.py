"""``from_url``: a client or a shared member from one setting (``config/url.py``)."""

from __future__ import annotations

from dataclasses import fields
from typing import TYPE_CHECKING, Unpack

from dynamokv.api.client import CONNECT_SECONDS, Client
from dynamokv.config import ClientConfig, NodeConfig
from dynamokv.config.url import load

if TYPE_CHECKING:
    from dynamokv.api.node import Node
    from dynamokv.config.keywords import UrlSettings


def from_url(url: str, **settings: Unpack[UrlSettings]) -> Client | Node:
    """Return a blocking client or member for a URL, such as ``dynamokv://host:7401``.

    The handle connects at its first call, and again in a forked child; ``start()`` connects at
    once. If connecting fails, the call raises the errors of ``connect`` or ``join``, and the next
    call retries. Handles with equal settings share one connection per process, so they are cheap to
    create. The connection closes when all its handles are closed, or when the process exits.

    Args:
        url: ``dynamokv://host:port,host:port`` for a client, or ``dynamokv:///absolute/data/dir``
            for a member that the processes of this host share. Query parameters are the settings of
            ``connect`` or ``join``, as in ``?seeds=10.0.0.1,10.0.0.2&secret_file=/etc/secret``.
        settings: further settings as keywords. They override the URL's parameters.

    Raises:
        ConfigError: the URL or a setting is invalid.
    """
    config, timeout = load(url, settings)
    if isinstance(config, ClientConfig):
        return lazy_client(config, timeout or CONNECT_SECONDS)

    from dynamokv.api.node import JOIN_SECONDS, Node  # a client does not load the store

    seconds = timeout or JOIN_SECONDS
    return Node._lazy(config, seconds, key_of(config, seconds))


def lazy_client(config: ClientConfig, seconds: float) -> Client:
    """A client that connects at its first call, and waits up to ``seconds`` to connect."""
    return Client._lazy(config, seconds, key_of(config, seconds))


def key_of(config: ClientConfig | NodeConfig, seconds: float) -> tuple[object, ...]:
    """A key that is equal for clients or members that can share a connection. It leaves out the
    serializer, because each of them applies its own.
    """
    names = [field.name for field in fields(config) if field.name != "serializer"]
    return (type(config), seconds, *(getattr(config, name) for name in names))
