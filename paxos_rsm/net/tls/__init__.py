"""TLS from files. Read ``tls`` first: it makes the contexts. ``certificates`` makes a CA and its certificates."""
