"""The way of a client's call to the replica, for every kind of state machine.

Imports point down this list::

    hosting      what a server must know about a kind of state machine
    embedded*    calls from the program that runs the server
    sessions/    the way of commands to the replica
    rights       what a user may call
    reads/       the execution of queries
    callers/     the user of a call
    methods      turns coroutines into gRPC methods

Read ``sessions/session_service.py`` first: it passes the commands of our client library to the log.
"""
