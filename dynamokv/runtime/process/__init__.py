"""A running process of the ring. Its *runtime* gives the protocol core, which does no I/O, an event
loop, sockets and timers. Read ``loop.py`` first, and then ``member.py`` or ``client.py``."""
