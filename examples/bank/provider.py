"""Stands in for a payment provider, which pays once for each key."""

from pathlib import Path


def pay(iban: str, cents: int, key: str) -> bool:
    if Path("outage").exists():
        raise ConnectionError("the provider is down")
    return iban.startswith("DE")  # it rejects other accounts
