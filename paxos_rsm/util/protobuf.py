"""Differences between protobuf's C extension and its pure-Python implementation, which pip installs on Alpine."""

# protobuf has no public way to name its implementation.
from google.protobuf.internal import api_implementation
from google.protobuf.message import DecodeError

DECODE_ERRORS = (DecodeError, UnicodeDecodeError)
"""The errors for a malformed message. Pure Python raises the second for a string that is not UTF-8."""

IS_PURE_PYTHON = api_implementation.Type() == "python"
