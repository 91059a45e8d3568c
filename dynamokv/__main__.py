"""``python -m dynamokv``: see ``cli``."""

import gc

from dynamokv.cli import main


def run() -> int:
    """Run a command as the only job of this process. The script ``dynamokv`` calls this too."""
    # The modules stay until the exit, where collecting them would take a tenth of a command's time.
    gc.freeze()
    return main()


if __name__ == "__main__":
    raise SystemExit(run())
