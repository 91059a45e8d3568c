"""A migration that uses the cache, as those of many packages do."""

from django.core.cache import cache
from django.db import migrations


class Migration(migrations.Migration):  # type: ignore[misc]  # Django has no annotations
    operations = (migrations.RunPython(lambda *_: cache.delete_pattern("visits:*")),)
