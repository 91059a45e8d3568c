"""Range transfer: a partition gets new owners without a stale read or a lost write.

- ``incoming_partitions`` decides when a new owner's copy is done, and tells the ring's leader.
- ``streams`` fetches its first copies as blocks, from the ``stream_source`` of an owner that has
  made an offer (``offers``), several at a time over a long link (``window``). ``catch_up`` fetches
  what was written meanwhile, and anti-entropy copies the rest.
- ``room_guard`` stops the copies before they fill the store, and ``backpressure`` slows them down
  while the owners' requests suffer.
- ``handoff`` sends the owners what they may lack of a partition that this node does not own any
  more. Then ``leftovers`` deletes its rows.
"""
