"""The ZeroMQ transport, which carries *frames* between processes: byte strings that hold encoded
messages. Read ``zeromq.py`` first, and then ``links.py``."""
