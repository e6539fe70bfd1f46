"""The ports at which clients reach a server, by gRPC and HTTP. Read ``client_ports.py`` first."""
