"""Owns the checks that the members agree.

``comparison`` compares running digests, and ``padding`` makes a quiet log reach the next one. ``state_check`` compares
whole states, and ``forked_logs`` compares decided entries.
"""
