"""Watches, which share one stream and resume after a failover. Read ``watch`` first."""
