"""``opentelemetry-instrument`` finds the instrumentor, and its spans join those of frameworks."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.documents import ROOT

pytestmark = pytest.mark.slow


def traced(site, folder, **variables):
    """The spans that a site has printed."""
    environment = {name: it for name, it in os.environ.items() if not name.startswith("OTEL_")}
    command = [Path(sys.executable).with_name("opentelemetry-instrument")]
    command += ["--traces_exporter=console", "--metrics_exporter=none", "--logs_exporter=none"]
    command += [sys.executable, "-m", "tests.contrib.traced_sites", site, folder]
    done = subprocess.run(
        command, env=environment | variables, cwd=ROOT, capture_output=True, text=True, timeout=120
    )
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr
    assert "s3cret" not in done.stdout
    return json.loads("[" + done.stdout.replace("}\n{", "},{") + "]")


def calls_by_request(spans):
    requests = {it["context"]["trace_id"]: it["name"] for it in spans if not it["parent_id"]}
    found = {}
    for span in spans:
        if span["kind"] == "SpanKind.CLIENT":
            call = span["name"], span["attributes"]["dynamokv.local"]
            found.setdefault(requests[span["context"]["trace_id"]], []).append(call)
    return found


def test_django(url, tmp_path):
    spans = traced(
        "django_site",
        tmp_path,
        CACHE_URL=f"{url}?read_loans=false",
        DJANGO_SETTINGS_MODULE="tests.contrib.traced_sites",
    )
    assert calls_by_request(spans) == {
        "GET write": [(f"{name} django", False) for name in ("get_or_set", "has_key", "add")],
        "GET read": [("get django", False)] * 2,
    }
    assert (tmp_path / "session").read_text() not in json.dumps(spans)


def test_fastapi(tmp_path):
    spans = traced("fastapi_site", tmp_path, OTEL_PYTHON_DISABLED_INSTRUMENTATIONS="django")
    assert calls_by_request(spans) == {
        "GET /awaited": [("put", False), ("get", True), ("get", False)],
        "GET /threaded": [("get", True), ("get", False)],
    }


def test_a_forked_worker_of_a_shared_member(tmp_path):
    spans = traced("forking_site", tmp_path, OTEL_PYTHON_DISABLED_INSTRUMENTATIONS="django,fastapi")
    found = calls_by_request(spans)
    assert ("get child", True) in found.pop("get child")
    assert found == {name: [(name, False)] for name in ("put parent", "put child")}
