"""A member or a client that makes the calls on its standard input, and prints their outcomes.

It runs under an earlier release, so it imports only its neighbors. Each line is JSON.
The first one names ``join`` or ``connect``, and its outcome is the file of the imported package.
"""

import gc
import json
import sys
from functools import partial

from hot_load import HotLoad
from rising_numbers import RisingNumbers
from transfers import transfer

import dynamokv
from dynamokv.protocol.client import ClientNode
from dynamokv.runtime.executor import Executor


def tell(**outcome):
    sys.stdout.write(json.dumps(outcome, default=repr) + "\n")
    sys.stdout.flush()


def receive(client, peer, message, original=ClientNode.receive):
    """Members up to 0.5.0 ask a client for a topology that it knows before them. Their own clients
    drop that question too, but count it as an unexpected message."""
    return [] if type(message).__name__ == "TopologyRequest" else original(client, peer, message)


def own_counters():
    """Of this process. The ``metrics()`` of a client has those of a member."""
    (executor,) = [it for it in gc.get_objects() if issubclass(type(it), Executor)]
    return {**executor.counters, **executor.core.state.counters}


def main():
    ClientNode.receive = receive
    function, arguments, options = json.loads(sys.stdin.readline())
    try:
        handle = getattr(dynamokv, function)(*arguments, **options)
    except dynamokv.DynamoKVError as error:
        tell(error=repr(error))
        return
    with handle as kv:
        tell(result=dynamokv.__file__)
        load, numbers = HotLoad(kv), RisingNumbers(kv)
        functions = {"own_counters": own_counters, "transfer": partial(transfer, kv)}
        for line in sys.stdin:
            bucket, method, arguments, options = json.loads(line)
            target = kv if bucket is None else getattr(kv, bucket[0])(bucket[1])
            target = load if method in ("start_load", "load_turns", "stop_load") else target
            target = numbers if method.endswith("_numbers") else target
            call = functions.get(method) or getattr(target, method)
            try:
                tell(result=call(*arguments, **options))
            except dynamokv.DynamoKVError as error:
                tell(error=repr(error))


if __name__ == "__main__":
    main()
