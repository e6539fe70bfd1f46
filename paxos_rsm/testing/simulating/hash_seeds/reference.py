"""Names a user's class or function, so that another process can import it."""

import importlib
import importlib.util
import sys
from dataclasses import dataclass
from typing import Any

from paxos_rsm.errors import ConfigError
from paxos_rsm.testing.value_text import short


@dataclass(frozen=True)
class Reference:
    module: str
    file: str
    """The module's file, for a module that is not on the import path. Empty if it has none."""
    qualname: str

    @classmethod
    def of(cls, target: Any, role: str) -> "Reference":
        """Returns the reference to the machine or the workload. Raises ConfigError if a process cannot import it."""
        reason = _why_not_importable(target)
        if reason is not None:
            raise ConfigError(
                f"the {role} cannot be run under another PYTHONHASHSEED: {reason}. The simulation would miss errors "
                "that depend on the order of sets. Define it as a class or function at the top level of a module that "
                "a new process can import, or skip this check with hash_seeds=()"
            )
        file = getattr(sys.modules[target.__module__], "__file__", None)
        return cls(target.__module__, file or "", target.__qualname__)

    def load(self) -> Any:
        """Imports the class or function. Uses the file if the module cannot be imported by name."""
        try:
            module = importlib.import_module(self.module)
        except ModuleNotFoundError:
            spec = importlib.util.spec_from_file_location(self.module, self.file) if self.file else None
            if spec is None or spec.loader is None:
                raise
            module = importlib.util.module_from_spec(spec)
            sys.modules[self.module] = module
            spec.loader.exec_module(module)
        return _look_up(module, self.qualname)


def _why_not_importable(target: Any) -> str | None:
    module = getattr(target, "__module__", None)
    qualname = getattr(target, "__qualname__", None)
    if not isinstance(module, str) or not isinstance(qualname, str):
        return f"it is {short(target)}, an object that exists only in this process"
    if module == "__main__":
        return f"{qualname} is defined in __main__, the program that was started"
    if "<" in qualname:
        return f"{qualname} is defined inside a function, or is a lambda"
    if _look_up(sys.modules.get(module), qualname) is not target:
        return f"{module}:{qualname} is another object"
    return None


def _look_up(module: Any, qualname: str) -> Any:
    """Returns the object with this dotted name in a module, or None."""
    value = module
    for name in qualname.split("."):
        value = getattr(value, name, None)
    return value
