"""The server's built-in gRPC API: Session and Admin, and the parts that etcd's services share with them.

Read ``session_service`` first: it passes the commands of our client library to the log. ``queries`` executes all reads,
``identity`` and ``rights`` check callers, and ``methods`` turns coroutines into gRPC methods. ``kv_codec`` converts
the commands of the key-value store.
"""
