"""Manifests and dashboards: valid for the systems that read them, and about metrics that exist."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any, Final

import pytest

import dynamokv
from dynamokv.contrib.prometheus import exposition
from tests.recipe.sites import RECIPE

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
    for path in MANIFESTS:
        assert "publishNotReadyAddresses: true" in path.read_text("utf-8")


def test_the_command_of_a_pod_is_one_that_there_is() -> None:
    from dynamokv.cli.commands import _parser

    [container] = objects()["StatefulSet"]["spec"]["template"]["spec"]["containers"]
    words = [word.replace("$(POD)", "kv-0") for word in container["command"] + container["args"]]
    assert container["startupProbe"]["httpGet"] == container["livenessProbe"]["httpGet"]
    assert words[:4] == ["python", "-m", "dynamokv", "member"]
    _parser().parse_args(words[3:])


@pytest.mark.parametrize("name", ["kubernetes/web.yaml", "compose/compose.yaml"])
def test_a_site_has_the_url_of_the_readme_but_for_its_seeds_and_its_secret(name: str) -> None:
    def url_in(text: str) -> str:
        [url] = re.findall(r"dynamokv:///[^\s']+", text)
        return re.sub(r"(seeds|secret_file)=[^&]+", r"\1", url)

    assert url_in((FOLDER / name).read_text("utf-8")) == url_in(RECIPE["hosts"])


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
