"""Protocol messages: every message between processes is one named tuple with a tag.

Read ``calls.py`` and ``replication.py`` first: they have all messages of a put and a get. The most
used messages are also named here, so that code can write ``m.PutRequest``.

A *name* is a key with its bucket, and a *row key* is a name with its partition in front
(``records/keys.py``). A *record* has a key's siblings and their context. A partition's *version* is
the epoch of the topology at which its owners last changed (``ring/record.py``).
``docs/reference/glossary.md`` explains the other terms.

Rules:
    - ONLY APPEND to the fields of a message, and to its enums. No position or number is reused,
      because members of different versions exchange these messages.
    - A message is the tuple of its fields, so it needs no conversion. A busy node creates 18
      million messages an hour, and a frozen dataclass would take twice as long to create.
    - Every field of a decoded message has been validated against its declaration
      (``declaration.py``).
    - A request has an ``id`` (unique for the sender, repeated in the reply), a ``version`` (the
      latest version of any partition in the sender's topology) and a ``budget_ms`` (time left; work
      past it is dropped).
    - Related lists are parallel lists of the same length: the cheapest form to encode and check.
"""

from dynamokv.util.classes import AnyNamedTuple
from dynamokv.wire.messages.atomic import AtomicBatch as AtomicBatch
from dynamokv.wire.messages.atomic import AtomicBatchDone as AtomicBatchDone
from dynamokv.wire.messages.atomic import AtomicDone as AtomicDone
from dynamokv.wire.messages.atomic import AtomicRequest as AtomicRequest
from dynamokv.wire.messages.calls import *  # noqa: F403
from dynamokv.wire.messages.causes import *  # noqa: F403
from dynamokv.wire.messages.channels import Publish as Publish
from dynamokv.wire.messages.channels import Published as Published
from dynamokv.wire.messages.features import Features as Features
from dynamokv.wire.messages.inspection import Inspect as Inspect
from dynamokv.wire.messages.introductions import Introduction as Introduction
from dynamokv.wire.messages.membership import *  # noqa: F403
from dynamokv.wire.messages.pages import Page as Page
from dynamokv.wire.messages.pages import ReadPage as ReadPage
from dynamokv.wire.messages.polls import News as News
from dynamokv.wire.messages.polls import Poll as Poll
from dynamokv.wire.messages.ranges import FetchRange as FetchRange
from dynamokv.wire.messages.ranges import ListRange as ListRange
from dynamokv.wire.messages.replication import *  # noqa: F403
from dynamokv.wire.messages.snapshots import SnapshotRequest as SnapshotRequest

Message = AnyNamedTuple
"""Any declared message."""
