"""The server process: assembles the replica and the services, listens for clients, and stops in order.

Read ``app`` first. ``bootstrap`` decides which member a server is, and ``monitoring`` reports its state. This file
imports nothing, because simulations start many processes that only load a state machine.
"""
