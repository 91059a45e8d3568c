"""The options of the command ``restore``."""

import json

import pytest

import dynamokv
from dynamokv import backup, sort_key
from dynamokv.cli import main


@pytest.mark.slow
def test_one_ordered_item_is_shown_and_then_restored(tmp_path, capsys):
    with dynamokv.join(partitions=4) as kv:
        orders = kv.bucket("orders").ordered("ada")
        orders.batch_put({sort_key(7): "tea", sort_key(8): "milk"})
        backup.create(kv, tmp_path, share=1)
        orders.batch_put({sort_key(7): "wrong", sort_key(8): "right"})
        command = ["restore", kv.address, str(tmp_path), "--bucket", "orders"]
        command += ["--partition-key", "ada", "--key", "7"]

        assert main(command) == 2
        assert "nothing for" in capsys.readouterr().err
        assert main([*command, "--sort-key", "--dry-run", "--json"]) == 0
        said = capsys.readouterr()
        (example,) = json.loads(said.out)["examples"]
        assert [*example.values()] == ["changed", sort_key(7), "orders", "ada"]
        assert "--overwrite" in said.err
        assert orders[sort_key(7)] == "wrong"
        assert main([*command, "--sort-key", "--overwrite"]) == 0
        assert [value for _, value in orders.items()] == ["tea", "right"]
