"""``python -m dynamokv``: see ``cli``."""

import gc

from dynamokv.cli import main

if __name__ == "__main__":
    # The modules stay until the exit, where collecting them would take a tenth of a command's time.
    gc.freeze()
    raise SystemExit(main())
