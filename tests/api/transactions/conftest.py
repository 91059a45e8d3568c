from tests.api.atomic.conftest import simulated, store  # noqa: F401
