"""Cold reads: the event loop reads only what is in memory, and threads read the rest.

The core reads its store synchronously. So there is one rule: **a step meets its cold rows before it
changes anything**. The read then raises ``WouldBlock``, the rows are fetched, and the step is
repeated. ``gate`` lets messages wait meanwhile, and ``read_pool`` has the threads.
``runtime/working_set`` keeps what was read.
"""
