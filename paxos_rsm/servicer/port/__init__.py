"""Serves a service in a server, over gRPC and HTTP."""
