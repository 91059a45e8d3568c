"""What type checkers know of the settings is what the configuration classes have."""

import inspect
from dataclasses import fields
from typing import get_args

import pytest

import dynamokv
from dynamokv.api.siblings.resolvers import RESOLVERS, ResolverName
from dynamokv.config import keywords


def names(config):
    return {field.name for field in fields(config)}


@pytest.mark.parametrize(
    ("function", "config", "overrides", "settings"),
    [
        (dynamokv.join, dynamokv.NodeConfig, keywords.NodeOverrides, keywords.NodeSettings),
        (
            dynamokv.connect,
            dynamokv.ClientConfig,
            keywords.ClientOverrides,
            keywords.ClientSettings,
        ),
    ],
)
def test_keywords_are_the_fields(function, config, overrides, settings):
    first, *named, _ = inspect.signature(function).parameters
    assert overrides.__optional_keys__ == names(config) - {first, *named}
    assert settings.__optional_keys__ == {*named, *overrides.__optional_keys__}


def test_a_url_takes_the_settings_of_both():
    both = names(dynamokv.NodeConfig) | names(dynamokv.ClientConfig)
    assert keywords.UrlSettings.__optional_keys__ == both | {"config", "connect_timeout", "timeout"}


def test_the_literals_are_the_names():
    assert set(get_args(ResolverName)) == set(RESOLVERS)
    levels = set(dynamokv.Consistency.__members__)
    assert set(get_args(get_args(dynamokv.Level)[1])) == levels | {it.lower() for it in levels}
    _, durabilities = get_args(keywords.NodeOverrides.__annotations__["durability"])
    assert set(get_args(durabilities)) == {it.value for it in dynamokv.Durability}
