"""An adapter names the release of its library that it needs."""

import runpy
import tomllib
from importlib import metadata

import pytest

from dynamokv.contrib.extras import OLDEST, extra
from tests.documents import ROOT


@pytest.mark.parametrize("name", OLDEST)
def test_the_error_and_the_extra_name_the_same_release(name, monkeypatch):
    library, oldest = OLDEST[name]
    project = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["project"]
    bounds = [text.partition(",")[0] for text in project["optional-dependencies"][name]]
    assert f"{library}>={oldest}" in bounds

    real = metadata.version
    monkeypatch.setattr(metadata, "version", lambda it: "0.1.2" if it == library else real(it))
    with pytest.raises(ImportError, match=rf"{library} {oldest} .*0\.1\.2.*dynamokv\[{name}\]"):
        runpy.run_path(str(ROOT / "dynamokv" / "contrib" / f"{name.replace('-', '_')}.py"))


@pytest.mark.parametrize("found", ["4.1", "4.1.0", "4.10", "10.0", "5.0.0rc1", "4.1+local", None])
def test_newer_and_unknown_releases_are_taken(found, monkeypatch):
    def version(library):
        if found is None:
            raise metadata.PackageNotFoundError(library)
        return found

    monkeypatch.setattr(metadata, "version", version)
    with pytest.raises(KeyError), extra("limits"):
        raise KeyError
