"""One member for all processes of a host: one process runs it, and the others call it.

Each of these processes is a *worker* (``worker.py``). ``directory.py`` has the file locks that
elect the process which runs the member, ``host.py`` runs it there, and ``server.py`` serves the
workers' calls. Read ``directory.py`` first.
"""
