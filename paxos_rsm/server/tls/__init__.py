"""The TLS contexts of a server's ports, and the warnings about its certificates and unprotected ports."""
