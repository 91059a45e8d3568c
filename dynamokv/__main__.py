"""``python -m dynamokv``: see ``cli``."""

import gc

from dynamokv.cli import main


def run() -> int:
    """Run a command as the only job of this process. The script ``dynamokv`` calls this too."""
    # Hide the imported modules from the garbage collector. They live until the exit anyway, and to
    # collect them there would take a tenth of a command's time.
    gc.freeze()
    return main()


if __name__ == "__main__":
    raise SystemExit(run())
