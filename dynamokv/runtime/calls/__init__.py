"""The application's calls, on their way from the event loop to the protocol core and back.

``pending``       takes each call, and delivers its reply to a ``reply_future``. Begin here.
``put_order``     lets a write wait for the earlier ones of its key, among the ``waiting_writes``.
``write_order``   does the same for atomic keys.
``atomic_batches`` splits an application's batch of atomic calls by coordinator, and retries it.
``call_queue``    lets calls wait while too many are in flight, in the order of ``queue_order``.
``batcher``       joins concurrent calls into one request, with ``shared_put``.
``pacing``        says how long a batch waits for further calls.
``reservation``   keeps a batch's place in the order of writes while it needs several requests.
``observer``      notes slow calls, and finds hot keys by ``sampling``.
"""
