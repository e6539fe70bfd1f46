"""Owns the frames of sessions, from their arrival at this server until they are applied.

Read ``router`` first: it sends frames to the leader, and again after a change of leader. ``local_sessions`` keeps them
until they are applied, and ``expiry`` ends the sessions of silent clients.
"""
