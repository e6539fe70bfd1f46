"""Converts between dataclasses and protobuf, so that the protocol and the state machines know no wire format.

Read ``entries`` first: messages and the log on disk use the same bytes. ``messages`` has the messages between servers,
and ``frames`` the commands of sessions.
"""
