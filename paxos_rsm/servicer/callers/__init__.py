"""Calls a service from a program, through a session, a port or a front."""
