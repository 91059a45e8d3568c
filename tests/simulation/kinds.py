"""The kinds of simulation. Each turns a seed into a ``Result``."""

from __future__ import annotations

import traceback
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from tests.simulation.campaign import run as campaign
from tests.simulation.campaign.coverage import SEEDS_ENOUGH
from tests.simulation.campaign.pairs import Pair, met_in
from tests.simulation.campaign.preset import Preset
from tests.simulation.campaign.presets import PRESETS
from tests.simulation.campaign.shrink import shrink
from tests.simulation.campaign.trace import trace_of
from tests.simulation.catalogs import deploys
from tests.simulation.catalogs import run as catalogs
from tests.simulation.feeds import run as feeds
from tests.simulation.platform import plan as platform_plan
from tests.simulation.platform import run as platform
from tests.simulation.platform.disasters import plan as disaster_plan
from tests.simulation.platform.disasters import run as disasters
from tests.simulation.rejected_frames import no_frame_rejected
from tests.simulation.sequential import SequentialRun
from tests.simulation.watchdog import TooLongError, limited
from tests.simulation.year import run as year


class Result(NamedTuple):
    """What a run found to be wrong, its counts of events, and the pairs that have met."""

    findings: list[str]
    happened: Counter[str]
    met: frozenset[Pair] = frozenset()


@dataclass(frozen=True, slots=True)
class Kind:
    """One kind of simulation.

    Attributes:
        traces: yields a seed's run as text, and then any smaller run that fails the same way.
        rare_states: what ``seeds_enough`` seeds must reach.
        pairs: of an application and a fault, which its seeds can bring together.
        seconds_max: of CPU time for a seed, several times what the longest ones take.
        is_long: it is played only if it is named.
    """

    run: Callable[[int], Result]
    traces: Callable[[int], Iterator[str]] = lambda _: iter(())
    rare_states: Collection[str] = ()
    pairs: frozenset[Pair] = frozenset()
    seconds_max: float = 180.0
    is_long: bool = False
    seeds_enough: int = SEEDS_ENOUGH

    def play(self, seed: int) -> Result:
        """Run a seed. An exception is a finding, and so is a run that does not end."""
        try:
            with limited(self.seconds_max), no_frame_rejected():
                return self.run(seed)
        except TooLongError as late:
            return Result([f"(hung) {late}"], Counter())
        except Exception:
            return Result([f"(crash) {traceback.format_exc()}"], Counter())


def of_preset(preset: Preset) -> Kind:
    """The kind that plays a preset of the world in ``campaign/``."""

    def run(seed: int) -> Result:
        happened, met = Counter[str](), frozenset[Pair]()
        for outcome in preset.outcomes(seed):
            happened.update(outcome.happened, runs=1)
            happened.update({"writes checked": outcome.writes, "reads checked": outcome.reads})
            happened.update({f"struck: {name}": times for name, times in outcome.struck.items()})
            met |= met_in(outcome)
        return Result([*map(str, outcome.findings)], +happened, met)

    def traces(seed: int) -> Iterator[str]:
        whole = next((it.plan for it in preset.outcomes(seed) if it.findings), preset.draw(seed))
        lines, findings = trace_of(whole)
        yield _text(whole, lines, findings)
        if findings:
            small = shrink(whole, findings[0], lambda it: campaign.play(it).findings)
            yield _text(small, *trace_of(small))

    return Kind(run, traces, preset.rare_states, preset.pairs)


def _text(played: object, lines: list[str], findings: Collection[object]) -> str:
    return "\n".join([*map(str, findings), f"replay({played})", "", *lines, ""])


def _sequential(seed: int) -> Result:
    run = SequentialRun(seed)
    return Result(run.play(), run.seen)


def _sequential_traces(seed: int) -> Iterator[str]:
    run = SequentialRun(seed)
    yield "\n".join([*run.play(), "", *run.story, ""])


_CATALOG_RUNS: Final = (deploys.DeployRun, catalogs.CatalogRun)


def _catalogs(seed: int) -> Result:
    happened = Counter[str]()
    for start in _CATALOG_RUNS:
        findings = (run := start(seed)).play()
        happened += run.happened
        if findings:
            break
    return Result(findings, happened)


def _catalogs_traces(seed: int) -> Iterator[str]:
    lines = list[str]()
    for start in _CATALOG_RUNS:
        run = start(seed)
        try:
            findings = run.play()
        except Exception:
            findings = [traceback.format_exc()]
        lines = [*findings, *lines, "", *run.story]
    yield "\n".join([*lines, ""])


def _feeds(seed: int) -> Result:
    run = feeds.FeedRun(seed)
    return Result(run.play(), run.happened)


def _feeds_traces(seed: int) -> Iterator[str]:
    run = feeds.FeedRun(seed)
    try:
        findings = run.play()
    except Exception:
        findings = [traceback.format_exc()]
    yield "\n".join([*findings, "", *run.story, ""])


def _play_platform(seed: int) -> platform.Result:
    """Even seeds play routines and accidents, odd ones disasters and drills."""
    if seed % 2:
        return disasters.play(disaster_plan.draw(seed))
    return platform.play(platform_plan.draw(seed))


def _platform(seed: int) -> Result:
    result = _play_platform(seed)
    excused = Counter({f"excused: {name}": times for name, times in result.excused.items()})
    return Result([*map(str, result.findings)], result.happened + excused)


def _platform_traces(seed: int) -> Iterator[str]:
    yield _play_platform(seed).trace


def _year(seed: int) -> Result:
    sizes = year.play(seed)
    wrong = [f"{it} grew from {sizes.early[it]} to {sizes.late[it]} bytes" for it in sizes.grown]
    if sizes.context_bytes >= year.CONTEXT_BYTES_MAX:
        wrong.append(f"the context of a busy key has {sizes.context_bytes} bytes")
    return Result(wrong, sizes.happened)


KINDS: Final = {
    **{name: of_preset(preset) for name, preset in PRESETS.items()},
    "marathon": replace(of_preset(PRESETS["marathon"]), seconds_max=600.0, is_long=True),
    "sequential": Kind(_sequential, _sequential_traces),
    "catalogs": Kind(
        _catalogs, _catalogs_traces, (*catalogs.RARE_STATES, *deploys.RARE_STATES), seeds_enough=100
    ),
    "feeds": Kind(_feeds, _feeds_traces, feeds.RARE_STATES, seeds_enough=200),
    "platform": Kind(_platform, _platform_traces, seconds_max=600.0),
    "year": Kind(_year, seconds_max=3600.0, is_long=True),
}


def play(kind: str, seed: int) -> Result:
    """``Kind.play`` by name, which can be sent to another process."""
    return KINDS[kind].play(seed)
