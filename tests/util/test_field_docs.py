"""``help()`` shows what the fields of the public classes mean."""

import inspect
import pydoc
import textwrap
from dataclasses import fields, is_dataclass

import pytest

import dynamokv
from dynamokv import backup
from dynamokv.util.field_docs import with_field_docs

PUBLIC = [getattr(module, name) for module in (dynamokv, backup) for name in module.__all__]


@pytest.mark.parametrize("cls", [it for it in PUBLIC if is_dataclass(it) or hasattr(it, "_fields")])
def test_help_explains_every_field(cls):
    names = [it.name for it in fields(cls) if it.repr] if is_dataclass(cls) else cls._fields
    text = pydoc.getdoc(cls)
    assert [name for name in names if f" {name}: " not in text and f" {name}, " not in text] == []


def test_help_names_the_replication_factor():
    assert "n: Replication factor" in pydoc.render_doc(dynamokv.NodeConfig)


def test_the_source_is_read_late_and_may_be_missing(monkeypatch):
    asked = []

    def missing(cls):
        asked.append(cls)
        raise OSError

    with monkeypatch.context() as patch:
        patch.setattr(inspect, "getsource", missing)
        cls = with_field_docs(type("Frozen", (), {"__doc__": "Its own."}))
        assert not asked
        assert (cls.__doc__, asked) == ("Its own.", [cls])


@pytest.mark.slow
def test_the_program_in_the_help_of_the_package_runs(capsys):
    lines = dynamokv.__doc__.partition("Read on")[0].splitlines()
    exec(textwrap.dedent("\n".join(it for it in lines if it.startswith(" "))), {})  # noqa: S102
    assert capsys.readouterr().out == "hello\n"
