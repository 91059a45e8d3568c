"""The serializers of django-redis."""

from typing import TYPE_CHECKING

from dynamokv.contrib.django.redis_api.options import _serializer

if TYPE_CHECKING:
    from collections.abc import Mapping


def test_an_annotation_may_name_what_only_type_checkers_import():
    """The cache failed with ``NameError``."""

    class Serializer:
        def __init__(self, options: Mapping):
            self.options = options

    assert _serializer(Serializer, {"A": 1}).options == {"A": 1}
