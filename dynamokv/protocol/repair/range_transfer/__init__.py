"""Range transfer: a partition gets new owners without a stale read or a lost write.

- ``incoming_partitions`` decides when a new owner's copy is done, and tells the ring's leader.
- ``streams`` fetches a new owner's first copy in blocks. ``offers`` finds the owners that can send
  them, ``stream_source`` is their side, and ``window`` requests several blocks at a time over a
  long link. ``catch_up`` fetches what was written meanwhile, and anti-entropy copies the rest.
- ``room_guard`` stops the copies before they fill the store, and ``backpressure`` slows them down
  while the owners' requests suffer.
- ``handoff`` sends the owners what they may lack of a partition that this node does not own any
  more. Then ``leftovers`` deletes its rows.
"""
