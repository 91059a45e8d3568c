"""Input that is nested beyond Python's recursion limit gets a typed error."""

from dataclasses import make_dataclass
from functools import reduce

import pytest

from dynamokv import ConfigError, NodeConfig, UsageError, from_url, sort_key
from dynamokv.cli.commands import main
from dynamokv.config.settings import setting
from dynamokv.testing import Ring

LEVELS = 1100
TUPLES = reduce(lambda inner, _: (inner,), range(LEVELS), 1)
BRACKETS = "[" * LEVELS + "]" * LEVELS


def test_deep_arguments_are_refused(tmp_path):
    with Ring(1, partitions=8) as ring:
        kv = ring[0]
        for call in (
            sort_key,
            kv.ordered,
            lambda it: kv.put("k", it),
            lambda it: kv.put("k", 1, ttl=it),
            lambda it: kv.get("k", consistency=it),
            lambda it: kv.bucket("typed", type=tuple).put("k", it),
            lambda it: kv.atomic("a").incr("k", it),
            lambda it: kv.atomic("a").compare_and_set("k", 1, it),
            lambda it: kv.atomic("a").put("k", 1, request=it),
            lambda it: kv.atomic("a", indexes=it),
            lambda it: kv.bucket("b", type=it),
            lambda it: kv.bucket("b", resolver=it),
            lambda it: kv.bucket("b", evict=it),
            lambda it: kv.bucket("b", max_stale=it),
            lambda it: kv.ordered("p").items(limit=it),
            lambda it: kv.put("k", 1, sloppy=it),
            kv.transact,
            kv.remove,
            lambda it: NodeConfig(seeds=it),
            lambda it: from_url(f"dynamokv://{tmp_path}", timeout=it),
            lambda _: from_url(f"dynamokv://{tmp_path}?timeout={BRACKETS}"),
        ):
            with pytest.raises(UsageError):
                call(TUPLES)


@pytest.mark.parametrize(
    "rest",
    [f"={BRACKETS}", "=" + "{a=" * LEVELS + "1" + "}" * LEVELS, ".a" * LEVELS + "=1"],
    ids=["arrays", "tables", "dots"],
)
def test_a_deep_configuration_file_is_named(tmp_path, rest):
    (file := tmp_path / "deep.toml").write_text(f"zone{rest}")
    for read in (NodeConfig.load, lambda it: setting("zone", it)):
        with pytest.raises(ConfigError, match=file.name):
            read(file)


def test_a_command_refuses_deep_json(tmp_path, capsys):
    assert main(["put", f"dynamokv://{tmp_path}", "--json", "k", BRACKETS]) == 2
    assert "nested" in capsys.readouterr().err


def test_a_typed_bucket_names_nesting_as_the_cause():
    link = make_dataclass("Link", [("inner", object)])
    chain = reduce(lambda inner, _: link(inner), range(LEVELS), 1)
    with Ring(1, partitions=8) as ring, pytest.raises(UsageError, match="nested"):
        ring[0].bucket("links", type=link).put("k", chain)
