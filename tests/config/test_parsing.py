"""Settings as people type them."""

import json
import pickletools
from pathlib import Path
from random import Random
from typing import Any, Final

import pytest

from dynamokv.config import engines, parsing
from dynamokv.config.parsing import Parser
from dynamokv.types import Durability

TYPED: Final[list[tuple[Parser, Any, Any]]] = [
    (parsing.text, "\ufeff shop \r\n", "shop"),
    (parsing.name, "'shop'\n", "shop"),
    (parsing.integer, " 7\n", 7),
    (parsing.integer, '"1_000"', 1000),
    (parsing.number_of_bytes, "64MiB", 64 << 20),
    (parsing.number_of_bytes, "1.5 gib", 3 << 29),
    (parsing.number_of_bytes, "1Gi", 1 << 30),
    (parsing.number_of_bytes, "10MB", 10_000_000),
    (parsing.number_of_bytes, "4096", 4096),
    (parsing.seconds, "500ms", 0.5),
    (parsing.seconds, "2 min\n", 120.0),
    (parsing.seconds, "1.5", 1.5),
    (parsing.seconds, 3, 3.0),
    (parsing.flag, "Yes\n", True),
    (parsing.flag, "'off'", False),
    (parsing.durability, " OS ", Durability.OS),
    (parsing.consistency, "quorum\n", 0),
    (parsing.consistency, " 2 ", 2),
    (parsing.address, '"Host.:07401"\n', "host:7401"),
    (parsing.addresses, "a:1, b:2;c:3\nd:4\r\n  e:5", ("a:1", "b:2", "c:3", "d:4", "e:5")),
    (parsing.addresses, '["a:1", "[::1]:2"]', ("a:1", "[::1]:2")),
    (parsing.addresses, "[::1]:2", ("[::1]:2",)),
    (parsing.addresses, '"a:1","b:2"', ("a:1", "b:2")),
    (parsing.addresses, ["A:1,b:2", "a.:1"], ("a:1", "b:2")),
    (parsing.addresses, " \n", ()),
    (parsing.path, "/var/lib/ring \n", Path("/var/lib/ring")),
    (parsing.path, '"/var/lib/my ring"', Path("/var/lib/my ring")),
    (parsing.path, "~/ring", Path.home() / "ring"),
    (parsing.path, Path("~"), Path.home()),
]


@pytest.mark.parametrize(("parse", "given", "meant"), TYPED)
def test_unambiguous_spellings_are_accepted(parse: Parser, given: Any, meant: Any) -> None:
    assert parse(given) == meant


REFUSED: Final[list[tuple[Parser, Any, str]]] = [
    (parsing.integer, "1,000", "whole number"),
    (parsing.integer, 1.0, "whole number"),
    (parsing.number_of_bytes, "64M", "such as 67108864 or 64MiB"),
    (parsing.seconds, "0,5", r"such as 0\.5 or 500ms"),
    (parsing.seconds, None, "seconds"),
    (parsing.flag, [], "true or false"),
    (parsing.reachable, "0.0.0.0:1", "peers can reach"),
    (parsing.addresses, 5, "list of addresses"),
    (parsing.addresses, ["h:"], "host:port"),
    (parsing.path, "", "working directory"),
    (parsing.path, "a\0b", "path"),
    (parsing.path, "$DATA/ring", "variable"),
    (parsing.path, "${DATA}", "variable"),
    (parsing.path, "file:///var/lib", "scheme"),
    (parsing.path, "~no-such-user/ring", "no such user"),
]


@pytest.mark.parametrize(("parse", "given", "said"), REFUSED)
def test_invalid_values_are_refused_with_an_example(parse: Parser, given: Any, said: str) -> None:
    with pytest.raises(ValueError, match=f"^must be .*{said}"):
        parse(given)


def test_an_existing_directory_is_taken_literally(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Earlier versions took names literally, and the data is where they put it."""
    monkeypatch.chdir(tmp_path)
    for name in ("~/ring", "ring\n", "$DATA"):
        Path(name).mkdir(parents=True)
        assert parsing.path(name) == Path(name)


class Json:
    def dumps(self, value: object) -> bytes:
        return json.dumps(value).encode()

    def loads(self, data: bytes) -> object:
        return json.loads(data)


class Asynchronous(Json):
    async def dumps(self, value: object) -> bytes:  # type: ignore[override]
        return b""


def test_a_function_is_checked_whatever_its_annotations() -> None:
    """A name that was imported only for type checkers ended the check of its parameters."""

    def dumps(value: object, options: OnlyForTypeCheckers) -> None: ...  # noqa: F821

    assert parsing.accepts(dumps, None, None)
    assert not parsing.accepts(dumps, None)


def test_serializers() -> None:
    ours = Json()
    assert parsing.serializer(ours) is ours
    for given in ("json", object(), 5, Asynchronous(), pickletools):
        with pytest.raises(ValueError, match=r"dumps\(value\) and loads\(data\), not"):
            parsing.serializer(given)
    with pytest.raises(ValueError, match=r"pass an instance, Json\(\)"):
        parsing.serializer(Json)
    with pytest.raises(ValueError, match=r"json\.dumps returns str"):
        parsing.serializer(json)


PARSERS: Final = [
    parsing.text, parsing.name, parsing.integer, parsing.power_of_two, parsing.number_of_bytes,
    parsing.seconds, parsing.flag, parsing.durability, parsing.consistency, parsing.address,
    parsing.reachable, parsing.addresses, parsing.path, parsing.serializer, engines.engine,
]  # fmt: skip


@pytest.mark.sampled
@pytest.mark.parametrize("parse", PARSERS, ids=lambda parse: parse.__name__)
def test_arbitrary_input_raises_only_value_error(parse: Parser) -> None:
    rng, refused = Random(3), []
    things = [
        None,
        True,
        1.5,
        10**400,
        b"a",
        [],
        [None],
        {},
        {"a": 1},
        (1,),
        object(),
        float("nan"),
    ]
    texts = ["".join(rng.choices("0.5e_~$/:[]'\" ,xms\0\ud800\n", k=n % 9)) for n in range(2000)]
    for thing in (*things, *texts):
        try:
            parse(thing)
        except ValueError as error:
            refused.append(str(error))
    assert len(refused) > 2
    assert not [text for text in refused if not text.startswith("must ")]
