"""Remembers the code that a function had before a service compiled it again. Whatever reads bytecode needs that."""

from types import CodeType, FunctionType
from weakref import WeakKeyDictionary

PLAIN_CODES: WeakKeyDictionary[FunctionType, CodeType] = WeakKeyDictionary()


def plain_code(function: FunctionType) -> CodeType:
    return PLAIN_CODES.get(function, function.__code__)
