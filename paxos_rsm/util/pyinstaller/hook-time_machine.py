"""Keeps pytest out of an application. time-machine imports it only to offer a fixture."""

excludedimports = ["pytest"]
