"""The request coordinator: runs puts and gets against the *owners* of a key, the N members that
store it (sections 4.5 and 4.6 of the Dynamo paper). Begin with ``quorum_put`` and ``get``.

- A put: ``quorum_put``, with ``new_versions``, ``counters``, ``write_set``, ``sloppy_quorum`` and
  ``visibility``. What the paper leaves out is in ``put``. ``write_path`` has the
  steps that it shares with other writes.
- A get: ``get``, with ``read_order``, ``own_copy``, ``read_set`` and ``read_repair``. Puts and gets
  both count answers with ``quorum``.
- Puts and gets at the sloppy levels, which need no owner: ``sloppy_put`` and ``sloppy_get``.
- The way to a coordinator: ``batch`` groups keys, ``routing`` and ``nearest_owner`` choose an
  owner, and ``forward`` or ``delegated_get`` asks it.
- Requests in progress: ``pending`` drives each ``operation``. Its messages pass ``flow_control``,
  and cross regions through a ``relay``. ``waiting`` queues requests for large values until there is
  memory for them.
- After a failure: ``retransmission``, ``retries`` and ``lost_write``. Before a stop:
  ``request_drain``.
- Other requests: ``touch`` with ``kept_expiry``, ``inspection``, ``range_listing``, and ``scan``
  with ``agreed_pages`` and ``undecided_rows``.
"""
