"""Runs a service in the process of a test."""
