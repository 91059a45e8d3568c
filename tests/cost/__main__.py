"""``python -m tests.cost``: what each request costs, as ``{name: [calls, bytecodes]}``.

The rows of ``sizes.py`` follow, as ``[calls, frames]``. ``--requests`` leaves them out.
"""

import math
import sys

from dynamokv.api.plumbing.sessions import waiters
from tests.cost.requests import REQUESTS
from tests.cost.sizes import costs_by_size, show

# Counting slows a call down, and the slow log would add its own work.
waiters.SLOW_SECONDS = math.inf

requests = {name: measure() for name, measure in REQUESTS.items()}
show(requests if "--requests" in sys.argv else requests | costs_by_size())
