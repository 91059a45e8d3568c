"""``manage.py test visits``. It may run on a live host: its cache is a ring of its own."""

from django.contrib.auth.models import User
from django.core.cache import cache
from django.test import TestCase


class Visits(TestCase):  # type: ignore[misc]  # Django has no annotations
    def test_each_visit_is_counted(self) -> None:
        cache.clear()
        self.client.force_login(User.objects.create_user("tester"))
        assert [self.client.get("/").json()["visits"] for _ in range(2)] == [1, 2]
