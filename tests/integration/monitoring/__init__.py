"""Metrics, alerts and the web page."""
