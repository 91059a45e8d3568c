"""Take the advice out of a message, so that a test fails if the message names something else."""

from __future__ import annotations

import re
import shlex

import pytest

from dynamokv import DynamoKVError


def refusal(call, /, *arguments, **options):
    """The text of the error that this call has to raise."""
    with pytest.raises(DynamoKVError) as raised:
        call(*arguments, **options)
    return str(raised.value)


def named(message, **choices):
    """Those of these settings that the message names. There has to be one."""
    found = {it: value for it, value in choices.items() if re.search(rf"\b{it}\b", message)}
    assert found, f"none of {', '.join(choices)} is named in: {message}"
    return found


def said(message, pattern):
    """What the message has in the pattern's last group, or else the whole match."""
    found = re.search(pattern, message)
    assert found, f"{pattern!r} is not in: {message}"
    return found[found.re.groups]


def command_in(message):
    """The arguments of the first command that the message quotes."""
    return shlex.split(said(message, r"([`'])(?:python -m )?dynamokv (.+?)\1(?:\W|$)"))


def call_in(message, handle):
    """The first method of the handle that the message names."""
    return getattr(handle, said(message, r"(\w+)\(\)"))
