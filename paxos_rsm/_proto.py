"""Lets pickles of 0.13.0 and earlier find the generated messages, which are now in ``v1``. Nothing else imports it."""

import pkgutil
import sys
from importlib import import_module

from paxos_rsm import v1

for _module in pkgutil.iter_modules(v1.__path__):
    if _module.name.endswith("_pb2"):
        sys.modules[f"{__name__}.{_module.name}"] = import_module(f"{v1.__name__}.{_module.name}")
