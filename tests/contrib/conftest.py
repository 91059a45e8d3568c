"""A ring of three processes, and one of a single member in this process."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

import dynamokv
from dynamokv.contrib.django import sources
from tests.chaos.ring import Ring


@pytest.fixture(scope="module")
def ring(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Ring]:
    with Ring(tmp_path_factory.mktemp("ring"), durability="os") as found:
        yield found


@pytest.fixture(scope="module")
def node() -> Iterator[dynamokv.Node]:
    with dynamokv.join(durability="os") as found:
        yield found
        close_caches()


@pytest.fixture
def url(node):
    return f"dynamokv://{node.address}"


@pytest.fixture
def shop_of():
    from tests.contrib.celery_shop import shops  # only Celery's tests need Celery

    yield from shops()


def close_caches():
    """Close what Django's caches have opened in this process."""
    for _, source in sources._sources:
        if isinstance(source, sources.Configured):
            source.handle.close()
    sources._sources.clear()
