"""``python -m dynamokv``: see ``cli``."""

import gc

from dynamokv.cli import main


def run() -> int:
    """Run one command as the only job of this process. The ``dynamokv`` script also calls this."""
    # Hide the imported modules from the garbage collector. They live until the exit anyway, and to
    # collect them at the exit would take a tenth of a command's time.
    gc.freeze()
    return main()


if __name__ == "__main__":
    raise SystemExit(run())
