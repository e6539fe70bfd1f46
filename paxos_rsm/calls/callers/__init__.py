"""Owns the identity of callers: ``identity`` finds the user of a call, and ``signed_tokens`` has JSON Web Tokens.

``calls/rights.py`` checks what a user may do. It stands above this package, because the check may need a read.
"""
