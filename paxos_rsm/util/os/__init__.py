"""Helpers for the operating system: processes, threads, files, accounts, memory and clocks."""
