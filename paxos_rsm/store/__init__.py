"""The key-value store. ``server/etcd/`` serves it, and ``client/kv/`` calls it.

::

    machine      the state machine; read this first
    codec        converts its commands and results to and from protobuf
    etcd_files   its state as etcd's database file
    locking      locks, elections and leases on its keys, for clients and servers
"""
