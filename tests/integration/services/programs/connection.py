import grpc

from paxos_rsm.grpcio import FailoverChannel

ADDRESSES = "127.0.0.1:2379", "127.0.0.1:2381", "127.0.0.1:2383"
OPTIONS = [
    ("grpc.max_reconnect_backoff_ms", 2000),
    ("grpc.keepalive_time_ms", 5000),  # a method may be slow, so only pings reveal a frozen member
    ("grpc.http2.ping_timeout_ms", 5000),
    ("grpc.http2.max_pings_without_data", 0),
]
channel = FailoverChannel([grpc.insecure_channel(each, OPTIONS) for each in ADDRESSES])
