"""On a laptop, scripts need no server, and find what earlier ones have stored."""

import subprocess

import pytest

from tests.recipe import sites

USES = {
    "Django": "from app import cache",
    "Flask-Caching": "from app import app, cache; app.app_context().push()",
}


@pytest.mark.slow
@pytest.mark.parametrize("site", sites.SITES)
def test_a_script_reads_what_another_has_stored(site, tmp_path):
    def python(code):
        script = sites.RECIPE["laptop"] + 'python -c "$0"'
        command = ["sh", "-c", script, f"{USES[site]}; {code}"]
        done = subprocess.run(
            command, cwd=tmp_path, env=sites.environment(), capture_output=True, text=True
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    sites.write(site, tmp_path)
    python("cache.set('color', 'green')")
    assert python("print(cache.get('color'))") == "green\n"
