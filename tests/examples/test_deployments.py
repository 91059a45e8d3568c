"""Manifests and dashboards: valid for the systems that read them, and about metrics that exist."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

import dynamokv
from dynamokv.config.url import load_member
from dynamokv.contrib.prometheus import exposition
from tests.recipe.sites import RECIPE
from tests.support import needs

FOLDER: Final = Path(__file__).resolve().parents[2] / "examples"
MANIFESTS: Final = sorted((FOLDER / "kubernetes").glob("*.yaml"))


@pytest.mark.slow
@pytest.mark.parametrize("path", MANIFESTS, ids=lambda path: path.stem)
def test_a_manifest_has_the_schema_of_kubernetes(path: Path) -> None:
    kubernetes_validate = pytest.importorskip("kubernetes_validate")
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

    assert url_in((FOLDER / name).read_text("utf-8")) == url_in(RECIPE["replaced hosts"])


def text_of(name: str) -> str:
    return (FOLDER / name).read_text("utf-8")


def bound_of(environment: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> int:
    """The ``data_bytes_max`` of a member in a container with these variables."""
    for name in environment.keys() & {"DYNAMOKV_DATA_BYTES_MAX"}:
        monkeypatch.setenv(name, environment[name])
    bound = load_member("dynamokv:///var/lib/app/ring", {})[0].data_bytes_max
    assert bound is not None, "its cache would size itself by the disk of the whole machine"
    return bound


def container_of(kind: str) -> tuple[dict[str, Any], dict[str, str]]:
    [container] = objects()[kind]["spec"]["template"]["spec"]["containers"]
    return container, {it["name"]: it.get("value", "") for it in container["env"]}


def gibibytes(quantity: str) -> int:
    return int(quantity.removesuffix("Gi")) << 30


def test_the_store_of_a_pod_fits_into_its_volume_twice(monkeypatch: pytest.MonkeyPatch) -> None:
    """A member that joins again sets its store aside, and each may exceed the bound by a tenth."""
    container, environment = container_of("Deployment")
    volumes = objects()["Deployment"]["spec"]["template"]["spec"]["volumes"]
    [size] = [gibibytes(it["emptyDir"]["sizeLimit"]) for it in volumes if "emptyDir" in it]
    requested = gibibytes(container["resources"]["requests"]["ephemeral-storage"])
    assert 2.2 * bound_of(environment, monkeypatch) <= size <= requested


def test_the_store_of_a_member_fits_into_its_claim(monkeypatch: pytest.MonkeyPatch) -> None:
    [claim] = objects()["StatefulSet"]["spec"]["volumeClaimTemplates"]
    size = gibibytes(claim["spec"]["resources"]["requests"]["storage"])
    assert 1.1 * bound_of(container_of("StatefulSet")[1], monkeypatch) <= size


def test_a_container_of_compose_is_bounded_and_returns(monkeypatch: pytest.MonkeyPatch) -> None:
    [service] = yaml.safe_load(text_of("compose/compose.yaml"))["services"].values()
    assert bound_of(service["environment"], monkeypatch) > 0
    assert service["restart"] in ("always", "unless-stopped")


@pytest.mark.parametrize("name", ["compose/README.md", "kubernetes/README.md"])
def test_no_instruction_scales_past_the_file(name: str) -> None:
    """The file's next use went back to three members at once, and their partitions were down."""
    text = " ".join(text_of(name).split())
    assert "`replicas`" in text
    assert not re.search(r"--scale[ =]\w|compose scale \w|kubectl scale \w", text)


def test_compose_removes_containers_before_it_replaces_the_others() -> None:
    """A replaced container cannot take the share of one that stops in the same moment."""
    commands = re.findall(r"^ +docker compose up (.*)$", text_of("compose/README.md"), re.MULTILINE)
    _first_start, *change = commands
    assert change == ["--wait --no-recreate", "--wait"]


def unit() -> str:
    [text] = re.findall(r"```ini\n(\[Unit].*?)```", text_of("../docs/operate/deployment.md"), re.S)
    return str(text)


def test_systemd_keeps_the_network_until_the_drain_has_ended() -> None:
    """It stops units in the reverse order of their start."""
    found = ConfigParser()
    found.read_string(unit())
    assert found["Unit"]["After"] == found["Unit"]["Wants"] == "network-online.target"
    assert re.fullmatch(r"-\S+ -m dynamokv drain \S+", found["Service"]["ExecStop"])
    assert found["Service"]["KillMode"] == "mixed"


@pytest.mark.slow
@needs.program("systemd-analyze")
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    path = tmp_path / "app.service"
    path.write_text(re.sub(r"/srv/app/venv/bin/\w+", sys.executable, unit()))
    command = ["systemd-analyze", "verify", str(path)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert path.name not in done.stderr  # an unknown key is only a warning


def known_metrics() -> set[str]:
    with dynamokv.join(durability="os", region="eu") as kv:
        feed = kv.atomic("orders").create_feed("search")._asdict() | {"behind": False}
        status, metrics = kv.status(), kv.metrics() | {"feeds": [feed], "feeds_measured_ago": 0}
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
