"""Identifies the source of a raw state machine, so that ``doctor`` can compare the members.

The record in ``server/bootstrap/machine_code.py`` does not suit this. It depends on the version of Python and on the
values of local constants, and it misses plain functions.
"""

import inspect
import sys
from hashlib import blake2b

_NOT_USERS = sys.stdlib_module_names | {"paxos_rsm"}


def source_hash(cls: type) -> str:
    """Returns a hash of the user's modules that define a class and its bases. Empty if they cannot be compared."""
    names = [each.__module__ for each in cls.__mro__ if each.__module__.partition(".")[0] not in _NOT_USERS]
    names = [name for name in names if not name.endswith("_pb2_grpc")]  # it differs between generators
    if not names or {"__main__", "__mp_main__"} & set(names):  # a main program may have its member's settings
        return ""
    try:
        sources = [inspect.getsource(sys.modules[name]) for name in dict.fromkeys(names)]
    except (OSError, TypeError, KeyError):
        return ""
    return blake2b(ascii(sources).encode(), digest_size=4).hexdigest()
