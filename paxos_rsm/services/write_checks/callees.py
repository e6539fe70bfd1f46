"""Tells what a call may write to. The tables are part of format 4.

Code with write checks speaks for itself. A library may write to whatever it gets, unless it is known to read. Any other
code, such as a function without source, may write to anything.
"""

import builtins
import re
import sys
from collections import OrderedDict, deque
from collections.abc import Mapping
from functools import cache
from operator import attrgetter, itemgetter
from types import BuiltinMethodType, CodeType, FunctionType, MethodType, MethodWrapperType
from typing import Any

from google.protobuf.message import Message

from paxos_rsm.machines.user_code.programs.libraries import INSTALLATION, STANDARD_LIBRARY
from paxos_rsm.services.state.declared.built_in import BUILT_IN, MAPPINGS, SCALAR_WRITERS

READERS = frozenset({
    "get", "keys", "values", "items", "copy", "index", "count", "most_common", "total", "elements", "union",
    "intersection", "difference", "symmetric_difference", "isdisjoint", "issubset", "issuperset", "join", "format",
    "__len__", "__contains__", "HasField", "WhichOneof", "ListFields", "ByteSize", "SerializeToString", "ToDatetime",
    "ToMilliseconds", "ToSeconds", "ToTimedelta", "ToJsonString", "MessageToDict", "MessageToJson", "model_dump",
    "model_dump_json", "model_copy", "model_validate", "_asdict", "_replace",
    "abort", "abort_with_status", "set_code", "set_details", "set_trailing_metadata", "invocation_metadata",
})  # fmt: skip
"""Methods that change neither their object nor their arguments."""
MAKERS = frozenset(
    {"split", "rsplit", "splitlines", "union", "intersection", "difference", "symmetric_difference"}
)
"""Methods of texts and sets that return a new object. The user's method of such a name may return a stored one."""
WRITERS = frozenset({
    "pop", "popitem", "popleft", "remove", "discard", "add", "setdefault", "clear", "append", "appendleft", "extend",
    "extendleft", "insert", "sort", "reverse", "rotate", "update", "subtract", "move_to_end", "difference_update",
    "intersection_update", "symmetric_difference_update", "Clear", "ClearField", "CopyFrom", "MergeFrom",
    "MergeFromString", "ParseFromString", "FromDatetime", "GetCurrentTime", "Pack",
})  # fmt: skip
"""Methods of containers and messages that change their object, and no argument."""
WRITING_FUNCTIONS = frozenset({
    "heappush", "heappop", "heapify", "heapreplace", "heappushpop", "insort", "insort_left", "insort_right", "shuffle",
    "setattr", "delattr",
})  # fmt: skip
"""Functions of Python that change their first argument."""
COPYING_BUILTINS = frozenset(
    map(id, (len, list, set, frozenset, tuple, sorted, sum, any, all, bool, str, repr))
)
"""They keep no reference to an argument. Like the next, this has IDs, because a callee may be unhashable."""
READING_BUILTINS = COPYING_BUILTINS | {
    id(vars(builtins)[name])
    for name in (
        "abs", "breakpoint", "bytes", "callable", "chr", "dict", "dir", "divmod", "enumerate", "float", "format",
        "getattr", "globals", "hasattr", "hash", "id", "int", "isinstance", "issubclass", "iter", "locals", "max",
        "min", "next", "ord", "print", "range", "reversed", "round", "super", "type", "vars", "zip",
    )
}  # fmt: skip
_READING_PACKAGES = frozenset({
    "base64", "binascii", "copy", "dataclasses", "hashlib", "_hashlib", "hmac", "itertools", "json", "math", "pprint",
    "re", "secrets", "statistics", "textwrap", "time", "typing", "urllib",
})  # fmt: skip
_READING_FUNCTIONS = frozenset({
    "map", "filter", "choice", "choices", "sample", "bisect", "bisect_left", "bisect_right", "nlargest", "nsmallest",
})  # fmt: skip
"""Like those packages, these functions of Python write only through a function that they get."""
_OBSERVING_PACKAGES = frozenset({
    "inspect", "logging", "loguru", "paxos_rsm", "pdb", "structlog", "sys", "traceback", "warnings", "_warnings",
})  # fmt: skip
"""They only read, and may look at their caller's frame."""
_METHODS = (MethodType, BuiltinMethodType, MethodWrapperType)

CHECKED_CODES: dict[int, CodeType] = {}
"""By ``id``, because hashing a code object is slow."""
PROGRAM_MODULES: set[str] = set()


def is_checked(callee: object) -> bool:
    """A library's decorator is trusted to reach the state only through the function that it wraps."""
    function = innermost(callee)
    return type(function) is FunctionType and id(function.__code__) in CHECKED_CODES


def innermost(callee: Any) -> Any:
    """Returns the function behind a method, a callable object and the decorators of libraries."""
    for _ in range(100):  # a mock may have attributes without end
        if type(callee) is MethodType:
            callee = callee.__func__
        elif (type(callee) is FunctionType and not is_from_library(callee)) or isinstance(
            callee, type | BuiltinMethodType
        ):
            break
        elif not is_library_class(type(callee)):
            callee = type(callee).__call__
        elif hasattr(callee, "__wrapped__"):
            callee = callee.__wrapped__
        else:
            break
    return callee


def owner_of(callee: Any) -> object:
    """Returns the object of a method. A built-in function has a module instead, and other callees have None."""
    return callee.__self__ if type(callee) in _METHODS else None


def is_from_library(function: FunctionType) -> bool:
    return id(function.__code__) not in CHECKED_CODES and _is_library(function.__globals__.get("__name__"))


def is_library_class(cls: type) -> bool:
    return _is_library(cls.__module__)


def _is_library(module: object) -> bool:
    return isinstance(module, str) and module not in PROGRAM_MODULES and _is_installed(module)


@cache
def _is_installed(module: str) -> bool:
    package = module.partition(".")[0]
    if package == "paxos_rsm" or package in sys.builtin_module_names:
        return True
    path = getattr(sys.modules.get(module), "__file__", None)
    if not isinstance(path, str):
        return package in sys.stdlib_module_names or package == "google"  # protobuf's compiled classes
    return path.startswith(STANDARD_LIBRARY) or re.match(INSTALLATION, path) is not None


def is_harmless(callee: Any) -> bool:
    """Whether a call needs no look at its object and its arguments."""
    if id(callee) in READING_BUILTINS or type(callee) in (attrgetter, itemgetter):
        return True
    if isinstance(
        callee, type
    ):  # the user's `__init__` has checks, and a generated one only keeps its arguments
        is_known = callee.__module__ in PROGRAM_MODULES or BUILT_IN.get(callee.__name__) is callee
        return is_known or issubclass(callee, Message | BaseException)
    owner, name = owner_of(callee), getattr(callee, "__name__", "")
    if owner is not None and type(owner) in SCALAR_WRITERS:
        return name != "format_map"  # it reads items, which a defaultdict adds
    if getattr(callee, "__objclass__", None) in SCALAR_WRITERS:  # as in `key=str.lower`
        return True
    function = innermost(callee)
    if type(function) is FunctionType and id(function.__code__) in CHECKED_CODES:
        return True
    if _package_of(function) in _OBSERVING_PACKAGES:
        return owner is None or is_library_class(type(owner))  # not `self.load`
    return name in READERS and owner is not None


def only_calls_arguments(function: Any) -> bool:
    """Whether this function of a library writes only through the functions that it gets."""
    package = _package_of(function)
    if id(function) in READING_BUILTINS or package in _READING_PACKAGES:
        return True
    return package in sys.stdlib_module_names and getattr(function, "__name__", "") in _READING_FUNCTIONS


def writes_to_first_argument(function: Any) -> bool:
    is_pythons = _package_of(function) in sys.stdlib_module_names
    return is_pythons and getattr(function, "__name__", "") in WRITING_FUNCTIONS


def _package_of(function: Any) -> str:
    module = getattr(function, "__module__", None) or type(function).__module__
    return str(module).partition(".")[0]


def will_change(owner: Any, method: str, arguments: tuple[Any, ...], options: Mapping[str, Any]) -> bool:
    """Tells for one of WRITERS. It is False only for a call that certainly changes nothing."""
    cls = type(owner)
    if cls not in MAPPINGS and cls not in (list, set, deque):
        return True
    if method in ("pop", "popitem", "popleft", "clear", "remove", "discard") and not owner:
        return False
    if not arguments or (options and cls is OrderedDict):
        return True
    try:
        if method in ("remove", "discard") or (method == "pop" and cls in MAPPINGS):
            return arguments[0] in owner
        if method in ("add", "setdefault"):
            return arguments[0] not in owner
    except TypeError:  # the call raises it too
        return False
    return True
