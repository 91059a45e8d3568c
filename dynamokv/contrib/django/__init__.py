"""Django's cache and sessions in a ring. ``docs/libraries/django.md`` has the settings.

As an entry of ``INSTALLED_APPS``, this package starts the member with the web application.
"""

from dynamokv.contrib.django.apps import start
from dynamokv.contrib.django.cache import BUCKET, DynamoCache, DynamoKVCache
from dynamokv.contrib.django.locks import CacheLock, LockError, LockNotOwnedError
from dynamokv.contrib.django.middleware import probes

__all__ = [
    "BUCKET",
    "CacheLock",
    "DynamoCache",
    "DynamoKVCache",
    "LockError",
    "LockNotOwnedError",
    "probes",
    "start",
]
