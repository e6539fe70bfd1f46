"""The connections between servers: one gRPC stream in each direction, with bounded queues.

Read ``transport`` first. ``handshake`` decides which peers to accept, ``peer_link`` sends, and ``peer_service``
receives.
"""
