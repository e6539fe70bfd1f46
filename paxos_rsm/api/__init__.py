"""The server's built-in gRPC API: Session and Admin, and the parts that etcd's services share with them.

Imports point down this list::

    admin/       status, log, health and reflection
    hosting      what a server must know about a kind of state machine
    embedded*    calls from the program that runs the server
    sessions/    the way of commands to the replica
    rights       what a user may call
    reads/       the execution of queries
    callers/     the user of a call
    methods      turns coroutines into gRPC methods
    kv_codec     converts the commands of the key-value store

Read ``sessions/session_service.py`` first: it passes the commands of our client library to the log.
"""
