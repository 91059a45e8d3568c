"""The advice in errors, log lines and status texts, as an operator understands it.

Rules:
    - Each phrase stands for one remedy. A condition is part of its phrase, so a message that loses
      its condition is not understood any more.
    - An imperative outside all phrases is unknown advice. So a new message cannot avoid the check.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from functools import lru_cache
from typing import NamedTuple


class Remedy(Enum):
    NOTHING = auto()
    """Wait, look, or correct a setting that is right already."""
    START = auto()
    """Start hosts or mend the link, which the platform does as soon as it can."""
    MOVE_ASIDE = auto()
    """Restart this host with an empty directory, and keep the old one."""
    MOVE_RING_ASIDE = auto()
    """The same for all hosts of this ring."""
    EMPTY = auto()
    """Delete this host's directory, and restart it."""
    EMPTY_RING = auto()
    """The same for all hosts of this ring."""
    START_OVER = auto()
    """Move this host's directory aside, if no host has the ring's data."""
    REMOVE = auto()
    """Run ``remove``, if the missing members are given up."""
    RECOVER = auto()
    """Run ``recover --accept-loss``, if the missing members are given up."""
    DROP = auto()
    """Run ``drop-region --accept-loss``, if the region is given up."""


class Advice(NamedTuple):
    remedy: Remedy
    region: str = ""


_COMMAND = r"run `python -m dynamokv"

PHRASES = {
    Remedy.DROP: (
        rf"if the region will not return, {_COMMAND} drop-region \S+ (\w+) --accept-loss`",
    ),
    Remedy.RECOVER: (
        rf"if the missing members will not return, {_COMMAND} recover \S+ --accept-loss`",
        rf"if they are lost too, {_COMMAND} recover \S+ --accept-loss [^`]+`",
        r"if they are lost, give them up before you drop the region, with `[^`]+ recover [^`]+`",
    ),
    Remedy.REMOVE: (
        "remove it from the ring if it is permanently gone",
        r"start it, or remove\(\) it and rescue its directory",
    ),
    Remedy.MOVE_ASIDE: ("move the data directory aside and keep it, then start again",),
    Remedy.MOVE_RING_ASIDE: (
        "move this ring's data directories aside, keep them, and restart its hosts",
    ),
    Remedy.START_OVER: (
        "if they are gone with their disks, move the data directories of the hosts that wait "
        "aside, keep them, and restart these hosts",
        "if it is permanently gone, move the data directories of the other seeds aside, keep them, "
        "and restart these seeds",
        "if the whole ring is gone, restart (?:this process|the waiting processes)",
        "set expect_members=1, but only if this ring never had data",
    ),
    Remedy.EMPTY_RING: ("start this ring's hosts with empty data directories",),
    Remedy.EMPTY: ("start (?:it |the copy )?with an empty data directory",),
    Remedy.START: (
        "start the members (?:that are down|that are not reached|of that ring)",
        "start (?:the other (?:members|seeds)|its other hosts|that seed|another lost member)",
        r"start (?:at least one of )?[\w.]+:\d+",
        "restore the link(?: or start them)?",
        "start it(?=;)",
        "start that member with its data directory, or choose another address",
        "start each of these members",
        "start (?:them|its members), or mend the link",
        "start the others with the same seeds, or lower expect_members",
        "start them, or most other members of its region",
        "start this member at its old address",
        "add a member",
    ),
    Remedy.NOTHING: (
        "(?:check|see|wait) ",
        "keep (?:this one|its data directory)",
        "correct the (?:seeds|cluster setting)",
        "name (?:current hosts|one) in seeds",
        "raise the timeout",
        "give the bucket a resolver function of your own",
        "call another member",
        "resolve what its answer names",
        "if its name is misspelt, restart its members with the right one",
        "if a seed is another name for this process, pass that seed",
        "send the requests to another region",
        # No member moves here, and the drills are careless: they keep production's secret.
        "if this member has moved, add that address to its seeds, or start it at its old address",
        "give (?:all copies|them their own seeds and) a new secret",
        # The operator cannot reach them either.
        "if those members still run behind a network cut, there are two rings now, so stop them",
    ),
}

VERBS = (
    "add|back up|begin|call|change|choose|clear|copy|correct|delete|discard|drop|empty|erase|"
    "export|found|free|give|join|keep|kill|let|lower|make|mend|move|name|pass|point|put|raise|read|"
    "rebuild|recover|remove|rename|repeat|replace|reset|restart|restore|retry|run|save|send|set|"
    "start|stop|take|try|upgrade|use|wipe"
)
_ADVICE = re.compile(
    rf"(?:^|[:;,.] )(?:(?:so|or|and|then|first|otherwise) )*(?:{VERBS}) [^:;,.]*"
    r"|empty (?:data )?director\w+|safe to delete|accept.loss",
    re.IGNORECASE,
)


@lru_cache(maxsize=1024)
def read_advice(message: str) -> tuple[list[Advice], str]:
    """The advice of a message, and the first piece of it that is unknown, if there is one."""
    advice = []
    for remedy, phrases in PHRASES.items():
        for phrase in phrases:
            pattern = re.compile(phrase, re.IGNORECASE)
            advice += [Advice(remedy, *found.groups()) for found in pattern.finditer(message)]
            message = pattern.sub("_", message)
    unknown = _ADVICE.search(message)
    return advice, unknown[0].lstrip(":;,. ") if unknown else ""
