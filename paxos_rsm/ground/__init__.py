"""The ground floor: small modules that every room may use. They know only each other and ``errors``."""
