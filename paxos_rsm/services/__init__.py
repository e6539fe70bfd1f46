"""Only keeps import paths of 0.9.0. The built-in gRPC services are in ``api``, and a user's service in ``servicer``."""
