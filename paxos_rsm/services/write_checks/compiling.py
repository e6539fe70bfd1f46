"""Gives the functions of a service's program the code that ``rewriting.py`` makes of their source.

The functions themselves stay the same objects, in their classes, closures and decorators. One that is not found, or
that has no source, keeps Python's order of sets, and calling it counts as a write.
"""

import ast
import dis
import gc
import logging
import os
import sys
import threading
import warnings
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from functools import cache
from importlib.machinery import SourceFileLoader
from types import CodeType, FrameType, FunctionType, GeneratorType, ModuleType
from typing import Any
from weakref import WeakSet
from zipimport import zipimporter

from paxos_rsm.errors import ConfigError
from paxos_rsm.machines.user_code.programs.parts import sources_of
from paxos_rsm.services.messages.schema import reachable_messages, schema_of
from paxos_rsm.services.state.declared.built_in import SCALAR_WRITERS
from paxos_rsm.services.state.declared.marked_methods import MarkedMethod
from paxos_rsm.services.write_checks import callees, hooks, loose_values, rewriting, sorted_sets
from paxos_rsm.services.write_checks.origins import is_message_class
from paxos_rsm.util.plain_code import PLAIN_CODES, plain_code

STALE = (
    "the running code of {} differs from its source, so this member could give other results than its peers. If the "
    "file was replaced during the start, start again. Otherwise delete its __pycache__ folder"
)
UNCOMPILABLE = "{} cannot be compiled with write checks ({}). Split its most deeply nested statement"

_HOOK_MODULES = {
    rewriting.CHECKS: hooks,
    rewriting.SETS: sorted_sets,
    rewriting.LOOSE_VALUES: loose_values,
    rewriting.COMPILING: sys.modules[__name__],
}
_OPAQUE = (ModuleType, FrameType, CodeType, GeneratorType, BaseException, logging.Logger, threading.Thread)
"""What these refer to depends on the host or the moment."""
_compiled: dict[tuple[str, bytes, frozenset[str]], dict[CodeType, CodeType]] = {}
_lock = threading.RLock()
_field_names: set[str] = set()
"""The repeated fields of all services in this process, which may share modules."""
_awaiting_imports: WeakSet["CheckedProgram"] = WeakSet()
"""The programs with modules that a function may import later."""


class CheckedProgram:
    """The program of one class. Creating it compiles the modules that are imported."""

    def __init__(self, cls: type, state_classes: Collection[type]) -> None:
        self._classes = [cls, *state_classes]
        self._sources = {
            name: (module.path, source)
            for name, (module, source) in sources_of(cls).sources.items()
            if not name.endswith(("_pb2", "_pb2_grpc"))
        }
        self.has_defaultdict = any(b"defaultdict" in source for _, source in self._sources.values())
        self._module_sizes: dict[str, int] = {}
        self._problem = ""
        self.is_complete = False
        """Whether all methods of the service and its records have checks. Python calls some of them implicitly."""
        with _lock:
            _field_names.update(_repeated_fields(cls, state_classes))
            self.extend()
            if self._sources.keys() - self._module_sizes.keys():
                _awaiting_imports.add(self)

    def extend(self) -> None:
        """Compiles what has been defined since the last call."""
        modules = {name: vars(sys.modules[name]) for name in self._sources if sys.modules.get(name)}
        sizes = {name: len(module) for name, module in modules.items()}
        if sizes == self._module_sizes:
            return
        with _lock:
            callees.PROGRAM_MODULES.update(module["__name__"] for module in modules.values())
            names = {id(module): name for name, module in modules.items()}
            methods = list(_functions_in(self._classes))
            others = _functions_in([each for module in modules.values() for each in module.values()])
            codes = {}
            for function in filter(_is_written, (*methods, *others)):
                name = names.get(id(function.__globals__))
                if name is None:
                    continue
                if name not in codes:
                    codes[name] = self._codes_of(name, modules[name])
                self._replace_code(function, codes[name])
            self.is_complete = not any(map(_lacks_checks, methods))
            self._module_sizes = sizes

    def may_abort(self, method: str) -> bool:
        """False for a method without decorators that never names its context."""
        function = getattr(self._classes[0], method)
        while type(function) is FunctionType and str(function.__globals__.get("__name__")).startswith(
            "paxos_rsm."
        ):
            function = vars(function).get("__wrapped__")
        if type(function) is not FunctionType or id(function.__code__) not in callees.CHECKED_CODES:
            return True
        code = plain_code(function)
        if code.co_argcount != len(("self", "request", "context")) or code.co_cellvars:
            return True
        context = code.co_varnames[2]
        return any(context in str(each.argval) for each in dis.get_instructions(code))

    def require_same_results(self) -> None:
        """Raises ConfigError if another member with this program may have compiled more of it."""
        self.extend()
        if self._problem:
            raise ConfigError(self._problem)

    def _codes_of(self, name: str, module: dict[str, Any]) -> Mapping[CodeType, CodeType]:
        path, source = self._sources[name]
        fields = frozenset(each for each in _field_names if each.encode() in source)
        try:
            key = path, source, fields
            if key not in _compiled:
                _compiled[key] = _compile(path, source, fields, module)
            return _compiled[key]
        except (SyntaxError, RecursionError, ValueError) as error:
            self._problem = self._problem or UNCOMPILABLE.format(path, type(error).__name__)
            return {}

    def _replace_code(self, function: FunctionType, codes: Mapping[CodeType, CodeType]) -> None:
        plain = plain_code(function)
        checked = codes.get(plain)  # code objects compare by their content
        if checked is not None:
            function.__code__ = checked
        elif not _may_be_instrumented(function):
            self._problem = self._problem or STALE.format(f"{plain.co_qualname} in {plain.co_filename}")


@cache
def checked_program(cls: type, state_classes: tuple[type, ...]) -> CheckedProgram:
    return CheckedProgram(cls, state_classes)


def after_import() -> None:
    """The hook behind each ``import`` in a function."""
    for program in list(_awaiting_imports):
        program.extend()


def _repeated_fields(cls: type, state_classes: Collection[type]) -> set[str]:
    methods = schema_of(cls).methods.values()
    classes = [each for method in methods for each in (method.request_type, method.response_type)]
    classes += filter(is_message_class, state_classes)
    messages = reachable_messages(each.DESCRIPTOR for each in classes)
    return {field.name for message in messages for field in message.fields if field.is_repeated}


def _is_written(function: FunctionType) -> bool:
    """False for a generated function, such as the ``__init__`` of a dataclass."""
    return not function.__code__.co_filename.startswith("<")


def _lacks_checks(method: FunctionType) -> bool:
    if not _is_written(method) or str(method.__module__).endswith("_pb2_grpc"):
        return False
    return not callees.is_checked(method) and not callees.is_from_library(method)


def _may_be_instrumented(function: FunctionType) -> bool:
    """Whether a tool has made its own code for it, as pytest and typeguard do. It then does so on every member."""
    has_usual_loader = isinstance(function.__globals__.get("__loader__"), SourceFileLoader | zipimporter)
    return not has_usual_loader or "__wrapped__" in vars(function)


# ---- finding the functions -----------------------------------------------------------------------------------


def _functions_in(roots: Collection[object]) -> Iterator[FunctionType]:
    """Follows the references of the user's objects, of Python's and of ours, but never enters another module.

    Of a library's object, it follows only a wrapped method. Some libraries compile the bytecode of plain functions.
    """
    waiting, seen = list(roots), set()
    for value in waiting:  # this also visits what the loop appends
        if id(value) not in seen:
            seen.add(id(value))
            if type(value) is FunctionType:
                yield value
            waiting += [each for each in _references_of(value) if type(each) not in SCALAR_WRITERS]


def _references_of(value: Any) -> list[object]:
    cls = type(value)
    if cls is FunctionType:
        return [value.__closure__, value.__defaults__, value.__kwdefaults__, vars(value)]
    if issubclass(cls, type):
        if callees.is_library_class(value):
            return []
        members = list(vars(value).values())
        wrappers = [each for each in members if hasattr(type(each), "__get__")]
        return [*members, *value.__bases__, *(getattr(each, "__wrapped__", None) for each in wrappers)]
    if issubclass(cls, _OPAQUE) or (cls is dict and "__builtins__" in value):
        return []
    package = str(cls.__module__).partition(".")[0]
    if package in sys.stdlib_module_names or cls.__module__ in callees.PROGRAM_MODULES:
        return gc.get_referents(value)
    return [value.function] if issubclass(cls, MarkedMethod) else []


# ---- compiling a module --------------------------------------------------------------------------------------


def _compile(
    path: str, source: bytes, field_names: frozenset[str], module: Mapping[str, Any]
) -> dict[CodeType, CodeType]:
    """Returns the checked code for each plain one."""
    with warnings.catch_warnings(action="ignore"):  # the import has shown them
        tree = ast.parse(source, path)
        plain = compile(source, path, "exec", dont_inherit=True)
        rewriting.rewrite_module(tree, os.path.basename(path), module, field_names)
        checked = _with_hook_modules(compile(tree, path, "exec", dont_inherit=True))
    checked_codes = _codes_by_place(checked)
    pairs: dict[CodeType, CodeType] = {}
    for place, codes in _codes_by_place(plain).items():
        if len(codes) == len(checked_codes[place]):  # lambdas may share a line
            pairs.update(zip(codes, checked_codes[place], strict=True))
    PLAIN_CODES.update({new: old for old, new in pairs.items()})
    return pairs


def _with_hook_modules(code: CodeType) -> CodeType:
    constants: list[object] = []
    for each in code.co_consts:
        if type(each) is CodeType:
            constants.append(_with_hook_modules(each))
        else:
            constants.append(_HOOK_MODULES.get(each, each) if type(each) is str else each)
    checked = code.replace(co_consts=tuple(constants))
    callees.CHECKED_CODES[id(checked)] = checked
    return checked


def _codes_by_place(module: CodeType) -> dict[object, list[CodeType]]:
    codes = [module]
    by_place: dict[object, list[CodeType]] = defaultdict(list)
    for code in codes:  # this also visits what the loop appends
        codes += [each for each in code.co_consts if type(each) is CodeType]
        others = by_place[code.co_qualname, code.co_firstlineno, code.co_freevars]
        if code not in others:  # both forms of a statement may have it
            others.append(code)
    return by_place
