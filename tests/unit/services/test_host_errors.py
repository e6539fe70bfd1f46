"""An error that a request causes on every host fails only its call. One that a host may cause alone is fatal."""

import sys

import pytest

from tests.support.idioms import IdiomMember, service_of

IMPORTS = "import datetime, errno, gzip, os, socket, zoneinfo\nself.count += 1\n"
ORDINARY = [
    "raise PermissionError('only the owner may')",
    "raise TimeoutError('the offer has expired')",
    "exec('raise TimeoutError', {'__name__': 'sched'})",
    "datetime.datetime.fromtimestamp(1_700_000_000 * 10**9, datetime.UTC)",
    "zoneinfo.ZoneInfo('America')",
    "zoneinfo.ZoneInfo('x' * 5000)",
    "gzip.decompress(b'no gzip')",
    "json.loads('[' * 200_000)",
    "def forever(): forever()\nforever()",
]
FATAL = {
    "open(__file__ + '.missing')": FileNotFoundError,
    "raise OSError(errno.ENOSPC, 'full')": OSError,
    "try: os.stat(__file__ + '.missing')\nexcept OSError: raise PermissionError('no')": PermissionError,
    "one, other = socket.socketpair()\nwith one, other: one.settimeout(0.001); one.recv(1)": TimeoutError,
    "import a_module_that_is_missing": ImportError,
    "raise MemoryError": MemoryError,
    "@functools.cache\ndef total(n): return n and total(n - 1)\ntotal(100_000)": RecursionError,
}


def test_an_error_that_every_host_raises_is_undone(tmp_path):
    member = IdiomMember(service_of(tmp_path, [IMPORTS + each for each in ["pass", *ORDINARY]]))
    for case, body in enumerate(ORDINARY, 1):
        assert (member.do(0), member.do(case), member.machine.count) == ("None", "UNKNOWN", case), body


def test_an_error_of_the_host_stops_the_member(tmp_path):
    cls = service_of(tmp_path, [IMPORTS + each for each in FATAL])
    for case, error in enumerate(FATAL.values()):
        with pytest.raises(error):
            IdiomMember(cls).do(case)


def test_a_class_gets_exactly_its_own_fatal_errors(tmp_path):
    cls = service_of(tmp_path, ["raise PermissionError", "raise MemoryError"], "fatal_errors = (OSError,)")
    assert IdiomMember(cls).do(1) == "UNKNOWN"
    with pytest.raises(PermissionError):
        IdiomMember(cls).do(0)


def test_an_overflow_that_a_new_stack_avoids_stops_the_member(tmp_path):
    body = f"def down(levels): return levels and down(levels - 1)\ndown({sys.getrecursionlimit() - 20})"
    with pytest.raises(RecursionError):
        IdiomMember(service_of(tmp_path, [body])).do(0)
