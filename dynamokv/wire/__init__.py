"""Formats: what is sent and what is stored, as bytes. Input from outside is validated here, once.

``messages/`` declares what processes send each other, and ``stored/`` encodes keys and records.
The modules beside this file are the codec, which turns messages into frames and back.
"""
