"""Sessions: the way from a handle (a member, client or bucket that the application holds) to the
event loop on which its requests run.

- ``access``: the interface of all sessions.
- ``connection``: one running member or client. Every call of a real handle ends up here.
- ``lifecycle``: the states of a connection, and the attempts to open it.
- ``turnstile``: keeps the order of the tasks that wait for a connection to open.
- ``waiters``: the functions that submit a connection's requests, and block a thread or suspend a
  task until the replies arrive.
- ``lazy``: the session of a handle that opens at its first call. The module ``policy`` chooses the
  connection for each of its calls. For other handles, the connection itself is the session.
- ``view``: the session of ``kv.blocking`` and of ``kv.asyncio``.
- ``application_loop``: how a thread waits for an event loop that the application runs.
- ``scheduler``: work that goes on between calls, such as the renewal of locks.
"""
