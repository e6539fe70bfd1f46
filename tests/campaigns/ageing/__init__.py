"""Repeats operations that leave no live data, and checks that nothing grows with their number: ``make ageing``."""
