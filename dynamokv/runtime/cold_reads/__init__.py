"""Cold reads: the event loop reads only what is in memory, and threads read the rest.

A *cold* row is one that is only on the disk, and a *step* is the protocol core's handling of one
event. The core reads its store synchronously, so it cannot pause a step until a row has arrived. It
can only run the step again, which is safe if the step has changed nothing yet. So there is one
rule: **a step reads every row that may be cold before it changes anything**. The read of a cold row
raises ``WouldBlock``, the rows are fetched, and the step is repeated. ``gate`` lets messages wait
meanwhile, and ``read_pool`` has the threads. ``runtime/working_set`` keeps what was read.
"""
