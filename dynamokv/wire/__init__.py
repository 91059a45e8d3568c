"""What processes send each other, as bytes. Input from outside is validated here, once.

``messages/`` declares the messages. The modules beside this file are the codec, which turns them
into frames and back.
"""

__path__.append(__path__[0] + "/../_old_paths")  # for the pickles of release 0.8
