from tests.backup.conftest import kv, ring, small_files  # noqa: F401
