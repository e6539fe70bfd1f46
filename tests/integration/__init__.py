"""Tests across spawned servers, grouped by subject. The modules in this folder are their shared helpers."""
