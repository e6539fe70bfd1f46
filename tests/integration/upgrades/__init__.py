"""Servers, data and programs of earlier releases together with this version."""
