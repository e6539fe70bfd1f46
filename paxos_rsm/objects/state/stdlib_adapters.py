"""Lets ``heapq`` and ``json`` work on the collections of the state. Their C code only accepts real lists and dicts.

In the modules of a replicated class, their names are bound to adapters, which treat other values as the originals do.
The binding is permanent, because all threads share those globals. The standard library itself stays unchanged.
"""

import builtins
import heapq
import json
import sys
from collections.abc import Callable
from functools import cache, partial, wraps
from importlib.util import module_from_spec
from types import FunctionType, ModuleType
from typing import Any

from paxos_rsm.objects.state.lenders import LENDERS
from paxos_rsm.objects.state.lookalikes import LikeDict, LikeList

LISTS = (LikeList, LENDERS[list])


@cache
def adapt_modules(cls: type) -> None:
    """Binds the adapters in the modules of a class, and in the modules of the same program that those import."""
    packages = {each.__module__.partition(".")[0] for each in cls.__mro__} - {"paxos_rsm"}
    queue = [each.__module__ for each in cls.__mro__ if each.__module__.partition(".")[0] in packages]
    for module_name in queue:  # the loop also visits the modules that it appends
        if module_name.partition(".")[0] in sys.stdlib_module_names:
            continue
        namespace = getattr(sys.modules.get(module_name), "__dict__", {})
        for global_name, value in list(namespace.items()):
            if id(value) in _adapters():
                namespace[global_name] = _adapters()[id(value)]
            elif issubclass(type(value), ModuleType | FunctionType | type):
                imported = str(value.__name__ if isinstance(value, ModuleType) else value.__module__)
                is_standalone = "." not in imported and not hasattr(sys.modules.get(imported), "__path__")
                if (is_standalone or imported.partition(".")[0] in packages) and imported not in queue:
                    queue.append(imported)


@cache
def _adapters() -> dict[int, Any]:
    """Returns the adapters by the id of the function or module that they replace."""
    in_python = vars(_heapq_in_python())
    changing = [name for name in in_python if name.startswith("heap")]
    functions: dict[ModuleType, dict[str, Any]] = {
        heapq: {name: partial(_on_heap, getattr(heapq, name), in_python[name]) for name in changing},
        json: {name: _with_state(getattr(json, name)) for name in ("dump", "dumps")},
    }
    adapters: dict[int, Any] = {}
    for module, adapted in functions.items():
        adapters[id(module)] = _adapted_module(module, adapted)
        adapters |= {id(getattr(module, name)): adapter for name, adapter in adapted.items()}
    return adapters


def _adapted_module(module: ModuleType, adapted: dict[str, Any]) -> ModuleType:
    """Returns a module that reads each name from the real one, so that it follows ``mock.patch``."""
    originals = {name: getattr(module, name) for name in adapted}

    def attribute(name: str) -> Any:
        current = getattr(module, name)
        return adapted[name] if name in adapted and current is originals[name] else current

    adapter = ModuleType(module.__name__, module.__doc__)
    vars(adapter).update(__getattr__=attribute, __dir__=partial(dir, module))
    return adapter


def _heapq_in_python() -> ModuleType:
    """Returns a copy of ``heapq`` without its accelerator. It builds the same heaps (PEP 399)."""

    def import_without_accelerator(name: str, *arguments: Any) -> ModuleType:
        return ModuleType(name) if name == "_heapq" else __import__(name, *arguments)

    spec: Any = heapq.__spec__
    module = module_from_spec(spec)
    vars(module)["__builtins__"] = vars(builtins) | {"__import__": import_without_accelerator}
    spec.loader.exec_module(module)
    return module


def _on_heap(in_c: Callable[..., Any], in_python: Callable[..., Any], heap: Any, *item: Any) -> Any:
    """Calls a ``heapq`` function: its Python version for a list of the state, and otherwise its C version."""
    return (in_python if type(heap) in LISTS else in_c)(heap, *item)


def _with_state(dump: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps ``json.dump`` or ``json.dumps`` so that it also encodes the dicts and lists of the state."""

    def make_encoder(cls: type[json.JSONEncoder], **options: Any) -> json.JSONEncoder:
        encoder: Any = cls(**options)
        other = encoder.default
        encoder.default = lambda each: each.plain() if isinstance(each, LikeDict | LikeList) else other(each)
        return encoder  # type: ignore[no-any-return]

    @wraps(dump)
    def adapter(*arguments: Any, cls: Any = None, **options: Any) -> Any:
        return dump(*arguments, cls=partial(make_encoder, cls or json.JSONEncoder), **options)

    return adapter
