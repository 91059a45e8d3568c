from tests.api.atomic.conftest import simulated, small_steps, store  # noqa: F401
