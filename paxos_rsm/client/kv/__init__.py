"""Builds the requests for the key-value store, and decodes their results. Read ``commands`` first."""
