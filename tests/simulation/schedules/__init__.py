"""Scripted schedules, in each of which one rule of local reads alone prevents a wrong answer.

The rings check the answers themselves, and raise ``WrongAnswer``. The schedules name messages and
members, and no seeds, so they stay valid when the protocol changes elsewhere.
"""
