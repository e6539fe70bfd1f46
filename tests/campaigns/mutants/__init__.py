"""Planted bugs, which show that the simulator and the tests find bugs. Run `python -m tests.campaigns.mutants`."""
