"""Overload protection: admission control, flow control per peer, retry and hedging budgets, and a
rate limit for background work.

``load_control`` holds the parts together:

- ``admission`` bounds the requests in flight.
- ``large_records`` bounds the memory that those requests use for records read from the store.
- ``memory`` refuses new data while the memory or the disk is full.
- ``credit`` bounds the unanswered messages at each peer.
- ``queue_delay`` finds requests that expired in a queue.
- ``round_trips`` measures how far away each peer is, so that timeouts can allow for that.
- ``answer_times`` finds the peers that answer later than others.
- ``hedging`` decides when a late read asks one more owner.
- ``background_rate`` throttles background work.
- ``retry_budget`` is the token bucket that limits retries, and hedges.
"""
