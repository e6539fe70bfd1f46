"""Pauses a service in its replicas, so that new code can take over. Read ``policy`` first."""
