"""The gRPC services of ``protos/``, on either transport: ``wire/`` or grpcio. Read ``interface`` first."""
