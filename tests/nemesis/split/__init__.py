"""Availability in a network partition: ``sudo make nemesis MODE=split``.

Nine real members are split six to three by a firewall that drops packets. Each side also has a
client. All of them put keys and add to sets at ``SLOPPY_QUORUM``, before, during and after the cut.
``load`` makes the calls, and ``checker`` judges them.
"""
