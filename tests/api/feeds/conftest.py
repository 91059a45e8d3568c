"""A simulated ring that the tests of a file share, and a bucket with a feed for each test."""

import pytest

from tests.api.atomic.conftest import simulated, small_steps  # noqa: F401


@pytest.fixture
def client(simulated):  # noqa: F811
    with simulated.client() as client:
        yield client


@pytest.fixture
def orders(client, request):
    """It has the feed "search"."""
    bucket = client.atomic(request.node.name[-60:])
    bucket.create_feed("search")
    return bucket
