"""etcd's API as JSON over HTTP and websockets. Each request becomes a gRPC call within the process.

Read ``gateway_http`` first.
"""
