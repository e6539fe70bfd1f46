"""Our subclasses of the standard library share no private names with it, in the version of Python that runs this.

A new version may add any private attribute. ``threading.Thread._handle`` of Python 3.13 hides a method of that name.
"""

import ast
import inspect
import sys
import threading
from functools import cache
from importlib import import_module

import pytest

from tests.project.sources import package_modules

ON_PURPOSE = {
    "_from_iterable",  # the documented hook of collections.abc.Set
    "_mapping",  # the views of a TrackedDict only declare its type
    "_run_once",  # the simulated event loop replaces these two
    "_timer_handle_cancelled",
}


@cache
def classes_in(module):
    """Returns the syntax of the classes in a module, by name."""
    try:
        tree = ast.parse(inspect.getsource(sys.modules[module]))
    except (OSError, TypeError):  # written in C
        return {}
    return {node.name: node for node in ast.walk(tree) if isinstance(node, ast.ClassDef)}


@cache
def private_names(cls):
    """Returns the private methods of a class, and the private attributes that its source assigns."""
    source = classes_in(cls.__module__).get(cls.__name__)
    names = set() if source else set(vars(cls))
    for node in source.body if source else ():
        match node:
            case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                names.add(name)
            case ast.Assign(targets=[ast.Name(id=name)]) | ast.AnnAssign(target=ast.Name(id=name)):
                names.add(name)
        for inner in ast.walk(node):
            match inner:
                case ast.Attribute(value=ast.Name(id="self"), attr=name, ctx=ast.Store()):
                    names.add(name)
    return {name for name in names if name.startswith("_") and not name.startswith("__")}


def shared_names(cls):
    """Returns the private names of a class that one of its bases in the standard library has, too."""
    bases = [each for each in cls.__mro__ if each.__module__.partition(".")[0] in sys.stdlib_module_names]
    return [
        f"{cls.__module__}.{cls.__qualname__}.{name} is also in {base.__name__}"
        for base in bases
        for name in sorted(private_names(base) - ON_PURPOSE)
        if name in private_names(cls)
    ]


def our_classes():
    for path in package_modules():
        module = import_module(path.removesuffix(".py").replace("/", "."))
        for each in vars(module).values():
            if isinstance(each, type) and each.__module__ == module.__name__:
                yield each


@pytest.mark.slow
def test_no_subclass_shares_a_private_name_with_the_standard_library():
    shared = [line for cls in our_classes() for line in shared_names(cls)]
    assert not shared, "rename these:\n" + "\n".join(shared)


class Careless(threading.Thread):
    def __init__(self):
        self._args = self._unique = ()

    def _target(self): ...


def test_shared_names_are_found():
    assert [line.split(".")[-1] for line in shared_names(Careless)] == [
        "_args is also in Thread",
        "_target is also in Thread",
    ]
