"""The hash by which ``doctor`` compares the code of the members."""

import sys
from itertools import count
from types import ModuleType

from paxos_rsm.api.source_hash import source_hash
from paxos_rsm.machines.base import SimpleMachine, SimpleTimedMachine


def test_only_the_source_of_the_users_classes_counts(tmp_path, monkeypatch):
    numbers = count()

    def defined(name, source, base=SimpleMachine):
        """Returns a class of a module that has this source, at a new path."""
        module, path = ModuleType(name), tmp_path / f"{next(numbers)}.py"
        module.__file__ = str(path)
        if source:
            path.write_bytes(source)
        monkeypatch.setitem(sys.modules, name, module)
        return type("Shop", (base,), {"__module__": name, "SCRATCH": str(path)})

    first = source_hash(defined("shop", b"FEE = 1\n"))
    assert first == source_hash(defined("shop", b"FEE = 1\r\n", SimpleTimedMachine))
    assert source_hash(defined("shop", b"FEE = 2\n")) not in ("", first)
    assert len({source_hash(defined("shop", b"pass", defined("fees", each))) for each in (b"1", b"2")}) == 2
    assert source_hash(defined("shop", b"pass", defined("fees", None))) == ""
    assert source_hash(defined("__main__", b"pass")) == ""
