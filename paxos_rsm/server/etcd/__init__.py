"""Compatibility with etcd: its gRPC services, its JSON gateway and its file formats.

Read ``services`` first: it lists the services. ``service_calls`` executes their calls, changes through the log and
reads from the local state. ``watch`` serves watches, ``locks`` locks and elections, and ``gateway`` the same API as
JSON over HTTP. Our client library also uses these services for watches, leases and members.
"""
