"""``python -m tests.cost``: what each request costs, as ``{name: [calls, bytecodes]}``."""

import json
import math
import sys

from dynamokv.api.sessions import waiters
from tests.cost.requests import REQUESTS

# Counting slows a call down, and the slow log would add its own work.
waiters.SLOW_SECONDS = math.inf

sys.stdout.write(json.dumps({name: measure() for name, measure in REQUESTS.items()}, indent=2))
