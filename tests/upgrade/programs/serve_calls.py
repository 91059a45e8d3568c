"""Remote procedure calls: a process that calls the functions which it gets on its standard input.

Requests and replies are pickles. Only plain data crosses the pipe. Any other result stays here, and
the caller gets its number, because the classes of one release need not exist in another.
"""

import faulthandler
import os
import pickle
import sys
import traceback
from collections import Counter

PLAIN = {type(None), bool, int, float, str, bytes, tuple, list, set, frozenset, dict, Counter}

CALL_SECONDS = 120
"""A call that hangs ends the process with its stacks, also if the tests themselves have ended."""

kept = []


class Requests(pickle.Unpickler):
    def persistent_load(self, number):
        return kept[number]


class Replies(pickle.Pickler):
    def persistent_id(self, value):
        if type(value) in PLAIN or value is Counter:
            return None
        kept.append(value)
        return len(kept) - 1


def main():
    replies = os.fdopen(os.dup(1), "wb")
    os.dup2(2, 1)  # what a library prints must not pass for a reply
    while sys.stdin.buffer.peek():
        faulthandler.dump_traceback_later(CALL_SECONDS, exit=True)
        try:
            function, arguments, options = Requests(sys.stdin.buffer).load()
            reply = function(*arguments, **options), None
        except Exception as error:
            reply = None, (f"{type(error).__name__}: {error}", traceback.format_exc())
        faulthandler.cancel_dump_traceback_later()
        Replies(replies).dump(reply)
        replies.flush()
    replies.close()


if __name__ == "__main__":
    main()
