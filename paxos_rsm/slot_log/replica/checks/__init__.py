"""Owns the checks that the members agree.

``comparison`` compares running digests, and ``padding`` makes a quiet log reach the next one. ``state_check`` compares
whole states, with the help of ``hashers``. ``repair`` ends a difference of a service or a raw state machine.
``forked_logs`` compares decided entries.
"""
