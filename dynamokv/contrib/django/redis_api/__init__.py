"""``DjangoRedisCache``: the methods of django-redis, on the atomic keys of ``DynamoCache``.

- ``cache.py``: the backend, and its calls for plain values and expiry.
- ``stored.py``: how a set, a hash or a sorted set is stored and changed.
- ``sets.py``, ``hashes.py``, ``sorted_sets.py``: their methods. ``members.py`` decides when two
  members of a set are the same.
- ``options.py``: the settings and serializers of django-redis.
- ``client.py``, ``locks.py``: ``cache.client`` and ``cache.lock``.
- ``errors.py``: errors that an ``except`` clause for redis-py catches.
"""
