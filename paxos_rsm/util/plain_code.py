"""Remembers the code that a function had before a service compiled it again. Whatever reads bytecode needs that."""

from types import CodeType, FunctionType

PLAIN_CODES: dict[CodeType, CodeType] = {}
"""By the code that replaces each."""


def plain_code(function: FunctionType) -> CodeType:
    code = function.__code__
    return PLAIN_CODES.get(code, code) if PLAIN_CODES else code
