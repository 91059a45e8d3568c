"""What Kubernetes knows of the site: the example's manifest, with defaults for what it omits."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import yaml

EXAMPLE = Path(__file__).parents[2] / "examples" / "kubernetes" / "web.yaml"


@dataclass(frozen=True)
class Probe:
    """An HTTP probe. Times are in seconds."""

    path: str
    initial_delay: float
    period: float
    timeout: float
    failure_threshold: int


@dataclass(frozen=True)
class Manifest:
    """A Deployment and its disruption budget. Times are in seconds.

    Attributes:
        options: the query of ``RING_URL``.
        pre_stop: the command that runs before SIGTERM, within the grace period; may be empty.
        budget: the number of hosts that may be unready after an eviction.
    """

    replicas: int
    options: dict[str, str]
    startup: Probe | None
    readiness: Probe
    liveness: Probe | None
    pre_stop: tuple[str, ...]
    grace_period: float
    min_ready: float
    max_surge: int
    budget: int


def read_manifest(path: Path = EXAMPLE) -> Manifest:
    specs = {each["kind"]: each.get("spec") for each in yaml.safe_load_all(path.read_text())}
    deployment = specs["Deployment"]
    pod = deployment["template"]["spec"]
    (container,) = pod["containers"]
    (url,) = (each["value"] for each in container["env"] if each["name"] == "RING_URL")
    rolling = deployment["strategy"]["rollingUpdate"]
    assert rolling["maxUnavailable"] == 0, "the platform's rolling update always surges"
    readiness = _probe(container["readinessProbe"])
    assert readiness is not None
    hook = container.get("lifecycle", {}).get("preStop", {})
    return Manifest(
        replicas=deployment["replicas"],
        options=dict(parse_qsl(urlsplit(url).query)),
        startup=_probe(container.get("startupProbe")),
        readiness=readiness,
        liveness=_probe(container.get("livenessProbe")),
        pre_stop=tuple(hook.get("exec", {}).get("command", ())),
        grace_period=pod.get("terminationGracePeriodSeconds", 30),
        min_ready=deployment.get("minReadySeconds", 0),
        max_surge=rolling["maxSurge"],
        budget=specs["PodDisruptionBudget"]["maxUnavailable"],
    )


def _probe(given: dict[str, Any] | None) -> Probe | None:
    if given is None:
        return None
    return Probe(
        path=given["httpGet"]["path"],
        initial_delay=given.get("initialDelaySeconds", 0),
        period=given.get("periodSeconds", 10),
        timeout=given.get("timeoutSeconds", 1),
        failure_threshold=given.get("failureThreshold", 3),
    )
