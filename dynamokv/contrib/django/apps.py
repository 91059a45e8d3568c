"""The entry of ``INSTALLED_APPS``. Django finds it by the name of this module."""

from __future__ import annotations

from django.apps import AppConfig

from dynamokv.contrib.django.startup import start_with_the_application


class DynamoKVConfig(AppConfig):  # type: ignore[misc]  # Django has no annotations
    """Starts the member in the processes that serve requests. It has no models."""

    name = "dynamokv.contrib.django"
    label = "dynamokv"

    def ready(self) -> None:
        """Django calls it in every process, also in those that must not run the member."""
        start_with_the_application()
