"""Range transfer: a partition gets new owners without a stale read or a lost write.

- ``incoming_partitions`` decides when a new owner's copy is done, and tells the ring's leader.
- ``streams`` fetches a new owner's first copy in blocks. ``offers`` finds the owners that can send
  blocks, ``stream_source`` is the sending side, and ``window`` requests several blocks at a time
  over a long link. ``catch_up`` fetches what was written meanwhile, and anti-entropy copies the
  rest.
- ``room_guard`` stops the copies before they fill the store, and ``backpressure`` slows them down
  while the owners' requests suffer.
- ``handoff`` runs on a former owner of a partition, and sends the present owners the rows that they
  may lack. Then ``leftovers`` deletes the former owner's copy.
"""
