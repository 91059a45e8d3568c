"""Manifests and dashboards: valid for the systems that read them, and about metrics that exist."""

from __future__ import annotations

import json
import os
import re
import subprocess
from pathlib import Path
from typing import Any, Final

import pytest

import dynamokv
from dynamokv.contrib.prometheus import exposition

yaml = pytest.importorskip("yaml")
kubernetes_validate = pytest.importorskip("kubernetes_validate")

FOLDER: Final = Path(__file__).resolve().parents[2] / "examples"
MANIFESTS: Final = sorted((FOLDER / "kubernetes").glob("*.yaml"))


@pytest.mark.parametrize("path", MANIFESTS, ids=lambda path: path.stem)
def test_a_manifest_has_the_schema_of_kubernetes(path: Path) -> None:
    found = list(yaml.safe_load_all(path.read_text("utf-8")))
    assert found
    for one in found:
        kubernetes_validate.validate(one, kubernetes_validate.latest_version(), strict=True)


def objects() -> dict[str, Any]:
    texts = [path.read_text("utf-8") for path in MANIFESTS]
    return {one["kind"]: one for text in texts for one in yaml.safe_load_all(text)}


def test_pods_do_not_wait_for_each_other() -> None:
    found = objects()
    assert found["StatefulSet"]["spec"]["podManagementPolicy"] == "Parallel"
    text = (FOLDER / "kubernetes" / "members.yaml").read_text("utf-8")
    assert "publishNotReadyAddresses: true" in text


def run_as_hook(command: list[str], folder: Path) -> list[str]:
    """The words that reach Python from a hook, which the kubelet runs without expanding it."""
    python = folder / "python"
    python.write_text('#!/bin/sh\necho python "$@"\n')
    python.chmod(0o755)
    variables = {"PATH": f"{folder}:{os.defpath}", "DYNAMOKV_ADDRESS": "10.0.0.1:7401"}
    return subprocess.check_output(command, env=variables, text=True).split()


def test_the_command_of_a_pod_is_one_that_there_is(tmp_path: Path) -> None:
    from dynamokv.cli.commands import _parser

    for kind, member in (("StatefulSet", "member"), ("Deployment", "leave")):
        [container] = objects()[kind]["spec"]["template"]["spec"]["containers"]
        words = [*container["command"], *container.get("args", ())]
        assert container["startupProbe"]["httpGet"] == container["livenessProbe"]["httpGet"]
        arguments = [word.replace("$(POD)", "kv-0") for word in words]
        if kind == "Deployment":
            arguments = run_as_hook(container["lifecycle"]["preStop"]["exec"]["command"], tmp_path)
            assert "10.0.0.1:7401" in arguments
        assert arguments[:4] == ["python", "-m", "dynamokv", member]
        _parser().parse_args(arguments[3:])


def known_metrics() -> set[str]:
    with dynamokv.join(durability="os") as kv:
        status, metrics = kv.status(), kv.metrics()
    metrics["storage_used_fraction"] = 0.5  # which a member in memory does not have
    text = exposition(status, metrics)[1].decode()
    return {line.split("{")[0].split()[0] for line in text.splitlines() if line[0] != "#"}


def test_dashboard_and_alerts_use_metrics_that_exist() -> None:
    dashboard = json.loads((FOLDER / "monitoring" / "dashboard.json").read_text("utf-8"))
    rules = yaml.safe_load((FOLDER / "monitoring" / "alerts.yaml").read_text("utf-8"))
    queries = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
    queries += [rule["expr"] for group in rules["groups"] for rule in group["rules"]]
    used = {name for query in queries for name in re.findall(r"dynamokv_\w+", query)}
    assert len(used) > 10
    assert used <= known_metrics()
    assert {len(dashboard["panels"])} == {len({panel["id"] for panel in dashboard["panels"]})}
