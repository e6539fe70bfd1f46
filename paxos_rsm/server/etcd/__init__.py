"""etcd's API on this server: one module for each service, and the parts that they share.

::

    services          lists all services
    service_calls     executes a call: changes through the log, reads from the local state
    kv_service, lease_service, cluster_service, maintenance_service, auth_service
    range_stream      sends a range in chunks
    watch_service     the stream of a client with its watches; watch_hub delivers the events to all of them
    lock_service,     clients wait here for a lock or a leadership; both queue in the store (queue_callers)
    election_service
    gateway_http      the same API as JSON over HTTP
    housekeeping      quota and automatic compaction
"""
