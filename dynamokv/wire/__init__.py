"""What processes send each other, as bytes. Input from outside is validated here, once.

``messages/`` declares the messages. The modules beside this file are the codec, which turns them
into frames and back.
"""
