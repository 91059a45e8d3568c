"""The commands of a section of the manual, and a shell that runs them as an operator would."""

import os
import re
import subprocess
import sys
from pathlib import Path

from tests.documents import SECONDS
from tests.support.small_rings import small_environment


def commands_in(page, heading):
    """The lines that begin with a prompt, up to the next heading."""
    section = page.read_text("utf-8").partition(f"# {heading}\n")[2].partition("\n#")[0]
    return re.findall(r"(?m)^ *\$ (.*)", section)


def shell_environment(**variables):
    """``python`` is the interpreter of the tests."""
    path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
    return small_environment(PATH=path, **variables)


def shell(script, *prefix, **variables):
    """``prefix`` is a command that starts the shell, as on another machine."""
    return subprocess.run(
        [*prefix, "sh", "-ec", script],
        env=shell_environment(**variables),
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
