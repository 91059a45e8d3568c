"""The cases that stand for their features in the manual, with the words that it uses for them."""

from typing import Final

READS: Final = {
    "get-bytes-100": "a repeated get of 100 bytes",
    "get-unread-100": "a first get of 100 bytes",
    "atomic-get-unread-100": "the same of an atomic key",
    "get-pydantic-500": "a repeated get of a typed value with 500 objects",
    "cached-hit-100": "a hit of a `cached` function",
    "django-get_many-1000": "Django's `get_many` of 1,000 keys",
    "batch_get-10000": "a repeated `batch_get` of 10,000 keys",
    "counter-get": "a counter's `get`",
    "set-contains-10000": "`contains`, in a set of 10,000 items",
    "ordered-page-10000": "a page of 20 items of an ordered bucket",
    "atomic-ordered-range-10000": "a range of 10,000 atomic items",
    "query-10": "a query with 10 matches",
    "items-50000": "`items()` of 50,000 keys",
    "estimated_count-50000": "`estimated_count()` of 50,000 keys",
}
WRITES: Final = {
    "put-bytes-100": "a put of 100 bytes",
    "put-bytes-1000000": "a put of 1 MB",
    "put-pydantic-500": "a put of a typed value with 500 objects",
    "atomic-put-bytes-100": "an atomic put of 100 bytes",
    "atomic-update-5": "an atomic `update`",
    "atomic-incr": "an atomic `incr`",
    "atomic-incr-request": "the same with `request=`",
    "counter-incr": "a counter's `incr`",
    "set-add-10000": "`add`, in a set of 10,000 items",
    "indexed-put-3": "a put that moves its entries in three indexes",
    "concurrent-indexed-put-3": "the same with 16 callers",
    "transaction-2": "a transaction of 2 keys",
    "transaction-50": "a transaction of 50 keys",
    "lock": "acquiring and releasing a lock",
    "limits-fixed-window": "a hit of a rate limit",
    "publish-100": "publishing a message, and receiving it",
    "watch-100": "a put, and its event at a watch",
    "django-set_many-1000": "Django's `set_many` of 1,000 keys",
    "batch_put-10000": "a `batch_put` of 10,000 keys",
    "atomic-batch_put-10000": "the same of atomic keys",
    "atomic-rewrite-500": "`rewrite()` of 500 atomic keys",
    "clear-50000": "`clear()` of 50,000 keys",
}
PROGRAMS: Final = {
    "connect": "a program that imports the library and connects",
    "join-50000": "the start of a lone member with 50,000 keys",
    "command-get": "the command `get`",
    "command-export-50000": "the command `export`, of 50,000 keys",
    "command-import-50000": "the command `import`, of 50,000 keys",
}

LABELS: Final = READS | WRITES | PROGRAMS
