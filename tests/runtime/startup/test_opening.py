"""The setting ``engine`` in each of its forms, and from each source of settings."""

from __future__ import annotations

import argparse
import re

import pytest

from dynamokv import ConfigError, NodeConfig
from dynamokv.cli import member as command
from dynamokv.config.url import load_member
from dynamokv.storage.memory import MemoryEngine
from tests.documents import run_python
from tests.runtime.engines.custom import FileEngine, balance, fill, member
from tests.waiting import until

PATH = f"{FileEngine.__module__}.FileEngine"


def install(folder, package, **engines):
    (info := folder / f"{package}-1.dist-info").mkdir()
    (info / "METADATA").write_text(f"Name: {package}\nVersion: 1\n")
    lines = [f"{name} = {path}" for name, path in engines.items()]
    (info / "entry_points.txt").write_text("\n".join(["[dynamokv.engines]", *lines]))


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("lsm", "lsm"),
        ("RocksDB", "rocksdb"),
        ("memory", "memory"),
        ("dynamokv.storage.memory.MemoryEngine", "memory"),
        (PATH, FileEngine),
        (PATH.replace(".File", ":File"), FileEngine),
        ("in-a-file", FileEngine),
        ("acme.file", FileEngine),
        ("acme.file-2", FileEngine),
    ],
)
def test_each_form_from_each_source(tmp_path, monkeypatch, text, meant):
    names = ("in-a-file", "acme.file", "acme.file-2")
    install(tmp_path, "plugin", **dict.fromkeys(names, PATH.replace(".File", ":File")))
    monkeypatch.syspath_prepend(tmp_path)
    (file := tmp_path / "settings.toml").write_text(f'engine = "{text}"')
    command.add_arguments(parser := argparse.ArgumentParser())
    configs = [
        NodeConfig(data_dir=tmp_path, engine=text),
        NodeConfig.load(file, data_dir=tmp_path),
        load_member(f"dynamokv://{tmp_path}?engine={text}", {})[0],
        command._settings(parser.parse_args(["--data-dir", str(tmp_path), "--engine", text]))[0],
    ]
    monkeypatch.setenv("DYNAMOKV_ENGINE", f' "{text}"\n')
    configs.append(NodeConfig.load(data_dir=tmp_path))
    assert [config.engine for config in configs] == [meant] * 5


@pytest.mark.parametrize(
    ("engine", "named"),
    [
        ("lmdb", "not 'lmdb' (installed: ['twice'])"),
        ("twice", "['a:One', 'b:Two']"),
        ("", "'rocksdb'"),
        ("../engine.py", "myapp.store.MyEngine"),
        ("no.such.Engine", "No module named 'no'"),
        (PATH + "s", "no attribute 'FileEngines'"),
        ("broken_engine.Engine", "ZeroDivisionError"),
        ("dynamokv.storage", "name the class"),
        (MemoryEngine(), "class or function"),
        (lambda: None, "takes the data directory"),
    ],
)
def test_a_wrong_engine_is_refused_with_its_cause(tmp_path, monkeypatch, engine, named):
    install(tmp_path, "a", twice="a:One")
    install(tmp_path, "b", twice="b:Two")
    (tmp_path / "broken_engine.py").write_text("1 / 0")
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(ConfigError, match=f"^engine .*{re.escape(named)}"):
        NodeConfig(data_dir=tmp_path, engine=engine)


def test_a_failed_import_names_the_variable(tmp_path, monkeypatch):
    monkeypatch.setenv("DYNAMOKV_ENGINE", "no.such.Engine")
    with pytest.raises(ConfigError, match=r"^DYNAMOKV_ENGINE: engine 'no\.such"):
        NodeConfig.load(data_dir=tmp_path)


def test_each_engine_has_its_own_bound(tmp_path):
    NodeConfig(data_dir=tmp_path, engine="lsm", data_bytes_max="8MiB")
    for engine in ("lsm", "rocksdb", FileEngine):
        with pytest.raises(ConfigError, match="needs data_dir"):
            NodeConfig(engine=engine)
    with pytest.raises(ConfigError, match="data_bytes_max"):
        NodeConfig(data_dir=tmp_path, engine="memory", data_bytes_max="8MiB")
    with member(tmp_path, "memory", memory_bytes_max="1MiB", shared=True) as kv:
        assert kv.metrics()["storage"]["memory_bytes"] > 0


def test_memory_never_passes_for_durable(tmp_path):
    for directory in (None, tmp_path, tmp_path):
        with member(directory, "memory") as kv:
            assert kv.status()["members"][kv.node_id]["durable"] is False
            assert kv.get("balance") is None
            kv.put("balance", 100)


@pytest.mark.slow
def test_a_shared_member_in_memory_gets_its_data_back_from_the_ring(tmp_path):
    with member(None) as other:
        settings = {"shared": True, "seeds": [other.address]}
        with member(tmp_path, "memory", **settings) as first:
            first.put("balance", 100)
            old = first.node_id
            with member(tmp_path, "memory", **settings) as second:
                first.close()
                until(lambda: second.node_id != old and second.status()["ready"], "a new member")
                assert second.get("balance") == 100


@pytest.mark.slow
def test_rocksdb_by_name_takes_the_sizes_of_the_settings(tmp_path):
    pytest.importorskip("rocksdict")
    fill(tmp_path, "rocksdb", memtable_bytes="1MiB")
    assert f"write_buffer_size={1 << 20}\n" in max(tmp_path.glob("OPTIONS-*")).read_text()
    assert balance(tmp_path, "dynamokv.storage.rocksdb.RocksDBEngine") == 100


@pytest.mark.slow
def test_a_module_may_join_with_its_own_engine_while_it_is_imported(tmp_path):
    """And the same class is known again as part of a script."""
    (tmp_path / "app.py").write_text(
        "import dynamokv\n"
        f"from {FileEngine.__module__} import FileEngine\n"
        "class Mine(FileEngine): pass\n"
        "with dynamokv.join(data_dir='ring', engine=f'{__name__}.Mine', timeout=20) as kv:\n"
        "    print(kv.atomic('counts').incr('starts'))\n"
    )
    runs = [run_python(*how, cwd=tmp_path) for how in (["-c", "import app"], ["app.py"])]
    assert [run.stdout for run in runs] == ["1\n", "2\n"], runs
