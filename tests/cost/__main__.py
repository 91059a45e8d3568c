"""``python -m tests.cost``: what each request costs, as ``{name: [calls, bytecodes]}``."""

import json
import math
import sys

from dynamokv.api.sessions import any_loop, requests, session
from tests.cost.requests import REQUESTS

# Counting slows a call down, and the slow log would add its own work.
any_loop.SLOW_SECONDS = requests.SLOW_SECONDS = session.SLOW_SECONDS = math.inf

sys.stdout.write(json.dumps({name: measure() for name, measure in REQUESTS.items()}, indent=2))
