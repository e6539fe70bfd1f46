"""The commands and programs of the manual, run as a reader runs them."""
