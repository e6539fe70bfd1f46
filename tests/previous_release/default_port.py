"""A pytest plugin that keeps the old tests' process away from a developer's cluster on the default port.

An old test may expect a command to be refused before it connects. If the candidate has added that command, it runs.
"""

import sys

import pytest

DEFAULT_PORT = 2379


def refuse_default_port(event, arguments):
    if event == "socket.connect" and arguments[1][1:2] == (DEFAULT_PORT,):
        pytest.fail(f"the test tried to connect to the default port {DEFAULT_PORT}")


def pytest_configure():
    sys.addaudithook(refuse_default_port)
