"""Lists what the manual promises, one line for each thing that a user's program may use.

Python names come from the API reference, and from the exports that another page names. The manual's references of
commands and settings are generated from the definitions that are listed here. All messages are listed, because stored
data and the peers of the previous release need those that the manual omits.

If the previous release has a line that this version lacks, programs may break. There is one exception, which
:func:`broken` knows: a function may accept more arguments than before.
"""

import inspect
import pkgutil
import re
from collections.abc import Callable, Iterable, Iterator
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, get_origin

import click
from google.protobuf import descriptor_pb2

import paxos_rsm
from paxos_rsm import v1
from paxos_rsm.cli import failures
from paxos_rsm.cli.app import cli
from paxos_rsm.cli.testing import check
from paxos_rsm.config import OPTIONS
from paxos_rsm.net.services import names_of
from paxos_rsm.server.etcd.gateway.gateway_calls import ROUTES
from paxos_rsm.server.etcd.gateway.gateway_http import PREFIXES
from paxos_rsm.server.etcd.services import ANY_MACHINE, STORE_ONLY

__all__ = ["broken", "interface", "promised"]

ROOT = Path(__file__).parents[2]
REFERENCE = "".join(page.read_text("utf-8") for page in sorted(ROOT.glob("docs/reference/python/*.md")))
DOCUMENTED = re.findall(r"^::: (\S+)", REFERENCE, re.MULTILINE)
"""The names in the API reference."""
WITHOUT_MEMBERS = re.findall(r"^::: (\S+)\n +options:\n +members: false", REFERENCE, re.MULTILINE)
"""The classes whose entries show neither members nor parameters."""
MODULES = sorted({path.rpartition(".")[0] for path in DOCUMENTED})

CAUGHT_BY = {TimeoutError, ConnectionError, OSError, ValueError, TypeError, RuntimeError, LookupError}
"""Python's exceptions with which programs may catch ours."""

Field = descriptor_pb2.FieldDescriptorProto


def interface(without: str | None = None) -> list[str]:
    """Returns every line of this version. ``without`` names a module to leave out, which is then not imported."""
    return [*python_names(public_paths(without)), *other_lines(PREFIXES)]


def promised() -> list[str]:
    """Returns the lines that today's manual shows, and the messages. A release records them."""
    words = words_of_manual()
    paths = [path for path in public_paths(None) if path.rpartition(".")[2] in words]
    prefixes = [prefix for prefix in PREFIXES if prefix.removeprefix("/") in words]
    lines = dict.fromkeys([*python_names(paths), *other_lines(prefixes)])
    return [line for line in lines if not line.startswith(MADE_BY_CLIENTS) and OF_ENUMS not in line]


def words_of_manual() -> set[str]:
    """Returns the words of the pages and examples for users."""
    files = [ROOT / "README.md", *ROOT.glob("docs/**/*.md"), *ROOT.glob("examples/**/*.py")]
    for_users = [file for file in files if file.parent.name not in ("internals", "adr")]
    return {word for file in for_users for word in re.findall(r"\w+", file.read_text("utf-8"))}


def other_lines(prefixes: Iterable[str]) -> list[str]:
    return [*commands(cli, "paxos-rsm"), *exit_codes(), *settings(), *messages(), *routes(prefixes)]


MADE_BY_CLIENTS = tuple(
    f"new paxos_rsm.{name}("
    for name in (
        "AsyncElection",
        "AsyncHold",
        "AsyncLease",
        "AsyncLock",
        "AsyncScan",
        "Election",
        "Lock",
        "Scan",
        "Watch",
        "client.blocking.ObjectLease",
        "client.remote_object.EventWatch",
        "client.remote_object.Object",
        "objects.leasing.AsyncObjectLease",
        "objects.remote.AsyncObject",
        "objects.watching.AsyncEventWatch",
    )
)
"""Constructors with private parameters. Programs use methods such as ``client.lock(...)``."""
OF_ENUMS = "(value, names=..., *, module=..., "
"""Parameters of the constructor of an enum. They are those of the interpreter, and differ between its versions."""


def broken(then: Iterable[str], now: Iterable[str]) -> list[str]:
    """Returns the lines of ``then`` that programs cannot rely on any more."""
    kept = set(now)
    signatures = {name: rest for name, bracket, rest in (line.partition("(") for line in kept) if bracket}
    return [
        line
        for line in then
        if line not in kept
        and not takes_the_same(line.partition("(")[2], signatures.get(line.partition("(")[0]))
    ]


# ---- Python ------------------------------------------------------------------------------------------------


def python_names(paths: Iterable[str]) -> Iterator[str]:
    """Yields modules and classes with their members and bases, and the parameters of everything that can be called."""
    homes: dict[int, str] = {}
    for path in paths:
        value = pkgutil.resolve_name(path)
        home = homes.setdefault(id(value), path) if callable(value) else path
        if home != path:
            yield f"{path} is {home}"
        elif path in WITHOUT_MEMBERS:
            yield f"class {path}"
        elif inspect.isclass(value):
            yield from class_members(path, value)
        elif ".pytest_plugin." in path or get_origin(value):  # programs call neither fixtures nor annotations
            yield path
        else:
            yield described(path, value)


def public_paths(without: str | None) -> list[str]:
    """Returns the documented names, the exports of their modules, and their short forms in ``paxos_rsm``.

    The members of a class are listed under its first path, which is the documented one.
    """
    documented = [path for path in DOCUMENTED if path.rpartition(".")[0] != without]
    modules = [each for each in MODULES if each != without]
    exported = [f"{each}.{name}" for each in modules for name in getattr(import_module(each), "__all__", ())]
    names = [path.rpartition(".")[2] for path in documented]
    short = [f"paxos_rsm.{name}" for name in names if callable(getattr(paxos_rsm, name, None))]
    return list(dict.fromkeys([*documented, *exported, *short]))


def class_members(path: str, value: type) -> Iterator[str]:
    """Yields the bases and public members of a class. ``except`` and ``isinstance`` use the bases."""
    yield f"class {path}"
    for base in value.__mro__[1:]:
        if base.__module__ == "paxos_rsm.errors" or base in CAUGHT_BY:
            yield f"class {path} is a {base.__name__}"
    ours = [each for each in value.__mro__ if each.__module__.startswith("paxos_rsm")]
    names = {name for each in ours for name in (*vars(each), *getattr(each, "__dataclass_fields__", ()))}
    names |= {name for each in ours for name in inspect.get_annotations(each)}  # settings without a default
    if names & {"__init__", "__new__"}:
        yield f"new {path}{parameters(value)}"
    yield from (
        described(f"{path}.{name}", getattr(value, name, None))
        for name in sorted(names)
        if not name.startswith("_")
    )


def described(path: str, value: object) -> str:
    return f"{path}{parameters(value)}" if callable(value) and not inspect.isclass(value) else path


def parameters(function: Callable[..., object]) -> str:
    """Returns the parameters as in a ``def``, without types and values."""
    found = [
        each.replace(annotation=each.empty, default=each.default if each.default is each.empty else ...)
        for each in inspect.signature(function).parameters.values()
    ]
    return str(inspect.Signature(found)).replace("=Ellipsis", "=...")


def takes_the_same(then: str, now: str | None) -> bool:
    """Whether every call with the parameters ``then`` works with those of ``now`` and means the same."""
    if now is None:
        return False
    old, new = (inspect.signature(eval(f"lambda {text.removesuffix(')')}: None")) for text in (then, now))
    named = {
        name: each
        for name, each in old.parameters.items()
        if each.kind not in (each.VAR_POSITIONAL, each.VAR_KEYWORD)
    }
    required = {name: each for name, each in named.items() if each.default is each.empty}
    return all(binds(new, parameters) for parameters in (named, required))


def binds(signature: inspect.Signature, parameters: dict[str, inspect.Parameter]) -> bool:
    """Whether each argument reaches the right parameter, by position and by name."""
    by_position = [name for name, each in parameters.items() if each.kind is not each.KEYWORD_ONLY]
    by_name = {name: name for name in parameters if name not in by_position}
    everything = {name: name for name in parameters}
    try:
        bound = signature.bind(*by_position, **by_name).arguments
        if not any(each.kind is each.POSITIONAL_ONLY for each in parameters.values()):
            signature.bind(**everything)
    except TypeError:
        return False
    return bound == everything


# ---- the command -------------------------------------------------------------------------------------------


def commands(command: click.Command, path: str, parent: click.Context | None = None) -> Iterator[str]:
    """Yields a command and its subcommands: arguments, flags, their choices, and their variables."""
    context = click.Context(command, parent, command.name, **command.context_settings)
    yield path
    for each in command.params:
        if isinstance(each, click.Argument):
            yield f"{path} {each.get_usage_pieces(context)[0].strip('[].')}"
        elif isinstance(each, click.Option) and not each.hidden:
            yield from flags(each, path, context)
    if isinstance(command, click.Group):
        for name in command.list_commands(context):
            below = command.get_command(context, name)
            assert below is not None
            yield from commands(below, f"{path} {name}", context)


def flags(option: click.Option, path: str, context: click.Context) -> Iterator[str]:
    """Yields every spelling of an option."""
    value = "" if option.is_flag or option.count else " VALUE"
    for flag in (*option.opts, *option.secondary_opts):
        yield f"{path} {flag}{value}"
    if isinstance(option.type, click.Choice):
        yield from (f"{path} {option.opts[-1]} {choice}" for choice in option.type.choices)
    variable = option.envvar
    if variable is None and option.allow_from_autoenv and option.name:
        variable = f"{context.auto_envvar_prefix}_{option.name.upper()}"
    if variable:
        yield f"{variable} is {path} {option.opts[-1]}"


def exit_codes() -> Iterator[str]:
    """Yields the exit codes, by which scripts distinguish failures."""
    for module in (failures, check):
        for name, value in vars(module).items():
            if name.startswith("EXIT_"):
                yield f"exit code {value} is {name.removeprefix('EXIT_')}"


def settings() -> Iterator[str]:
    """Yields the settings of a server: their keys in files, and their variables."""
    for option in OPTIONS:
        yield f"setting {option.flag}"
        yield f"{option.env} is setting {option.flag}"


# ---- what is sent and stored -------------------------------------------------------------------------------


def modules_of(package: ModuleType, suffix: str) -> Iterator[Any]:
    for each in pkgutil.iter_modules(package.__path__):
        if each.name.endswith(suffix):
            yield import_module(f"{package.__name__}.{each.name}")


def messages() -> Iterator[str]:
    for module in modules_of(v1, "_pb2"):
        file = descriptor_pb2.FileDescriptorProto.FromString(module.DESCRIPTOR.serialized_pb)
        for service in file.service:
            for method in service.method:
                takes, gives = (
                    "stream " * each for each in (method.client_streaming, method.server_streaming)
                )
                types = f"{takes}{method.input_type} -> {gives}{method.output_type}"
                yield f"rpc {file.package}.{service.name}.{method.name}: {types}"
        yield from enumerations(file.package, file.enum_type)
        for message in file.message_type:
            yield from fields(f"{file.package}.{message.name}", message)


def fields(path: str, message: descriptor_pb2.DescriptorProto) -> Iterator[str]:
    yield f"message {path}"
    for each in message.field:
        kind = each.type_name or Field.Type.Name(each.type).removeprefix("TYPE_").lower()
        repeated = "repeated " * (each.label == Field.LABEL_REPEATED)
        yield f"message {path}: {repeated}{kind} {each.name} = {each.number}"
    yield from enumerations(path, message.enum_type)
    for inner in message.nested_type:
        yield from fields(f"{path}.{inner.name}", inner)


def enumerations(path: str, found: Iterable[descriptor_pb2.EnumDescriptorProto]) -> Iterator[str]:
    for each in found:
        yield from (f"enum {path}.{each.name}: {value.name} = {value.number}" for value in each.value)


def routes(prefixes: Iterable[str]) -> Iterator[str]:
    """Yields the names of the services for etcd's clients, and the paths of the JSON API."""
    for ours, etcds in map(names_of, ANY_MACHINE + STORE_ONLY):
        yield f"service {etcds} is {ours}"
    for prefix in prefixes:
        for path, method in ROUTES.items():
            yield f"POST {prefix}/{path} is paxos_rsm.v1.{method.replace('/', '.')}"
