"""The careless platform of ``tests/platform``, with the README's Django site under gunicorn."""
